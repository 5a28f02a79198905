internal import HoldfastTextFormats
package import ReplayFormat

/// The store's request that the primary choose the next ranges of rows, and compute their checksums.
package struct RowScan: Sendable {
    package var cursor: ComparisonReport.Cursor
    /// The primary begins no further range after this time.
    package var milliseconds: Int64
    /// The ``RowSample/endKeys`` of the previous sample.
    package var endKeys: [[String]] = []
}

/// The checksums of consecutive ranges of rows in one database, at one position of the log.
///
/// The store passes the primary's sample to the other regions, which respond with the same ranges and their own
/// checksums.
package struct RowSample: Sendable {
    package struct Range: Sendable {
        package var table: String
        /// The primary key after which the range begins, and its last one; nil for the start or the end of the table.
        package var after, through: [String]?
        /// A hash of the table's columns and key.
        package var schemaHash = ""
        /// A hash of the key's collations; if it differs, the same bounds select other rows.
        package var collationHash = ""
        package var rows: UInt32 = 0
        /// The range as text for operators.
        package var text = ""
        /// The checksum; nil if the range was skipped.
        package var checksum: String?
        package var skipReason: String?
        /// Whether it was skipped for an error of the database, other than a lock or a timeout.
        package var isUnreadable = false

        /// The checksums of a database that lacks the table, and the prefix for one whose table has other columns.
        package static let (missingTableChecksum, schemaMismatchPrefix) = ("absent", "shape:")

        package init(table: String, after: [String]? = nil) { (self.table, self.after) = (table, after) }
    }

    package var position: WALPosition
    package var firstTable: String
    /// Where the next sample begins; nil after the last table.
    package var next: ComparisonReport.Cursor?
    /// The keys beyond which the pass leaves the rows of the next table to the following pass.
    package var endKeys: [[String]] = []
    package var excluded: [String]
    package var ranges: [Range] = []
    /// The tables between ``firstTable`` and ``next`` that the primary lacks.
    package var extraTables: [String] = []
    /// How long the sample has occupied the connection.
    package var milliseconds: UInt32 = 0

    package init(position: WALPosition, firstTable: String, excluded: [String]) {
        (self.position, self.firstTable, self.excluded) = (position, firstTable, excluded)
    }
}

// MARK: - JSON

extension ComparisonReport.Cursor {
    fileprivate var fields: JSONFields { ["table": table, "after": after] }

    fileprivate init(_ fields: JSONFields) throws(JSONError) {
        self.init(table: try fields.required("table"), after: try fields.optional("after"))
    }
}

extension RowScan {
    var fields: JSONFields { ["from": cursor.fields, "ms": milliseconds, "ends": endKeys] }

    init(_ fields: JSONFields) throws(JSONError) {
        (cursor, milliseconds) = (try ComparisonReport.Cursor(try fields.required("from")), try fields.required("ms"))
        endKeys = try fields.optional("ends") ?? []
    }
}

extension RowSample.Range {
    fileprivate var fields: JSONFields {
        [
            "table": table, "after": after, "through": through, "shape": schemaHash, "collation": collationHash,
            "rows": rows,
            "text": text, "checksum": checksum, "skipped": skipReason, "unreadable": isUnreadable ? true : nil as Bool?,
        ]
    }

    package var encodedBytes: Int { ControlMessage("ok", fields).encodedForLink.count }

    fileprivate init(_ fields: JSONFields) throws(JSONError) {
        (table, text, rows) = (try fields.required("table"), try fields.required("text"), try fields.required("rows"))
        (after, through) = (try fields.optional("after"), try fields.optional("through"))
        (schemaHash, collationHash) = (try fields.required("shape"), try fields.required("collation"))
        (checksum, skipReason) = (try fields.optional("checksum"), try fields.optional("skipped"))
        isUnreadable = try fields.optional("unreadable") ?? false
    }
}

extension RowSample {
    var fields: JSONFields {
        [
            "position": position, "from": firstTable, "next": next?.fields, "excluded": excluded,
            "ranges": ranges.map(\.fields), "extraTables": extraTables, "ms": milliseconds, "ends": endKeys,
        ]
    }

    init(_ fields: JSONFields) throws(JSONError) {
        (position, firstTable) = (try fields.required("position"), try fields.required("from"))
        (excluded, extraTables) = (try fields.required("excluded"), try fields.required("extraTables"))
        next = try fields.optional("next", JSONFields.self).map(ComparisonReport.Cursor.init(_:))
        ranges = try fields.required("ranges", [JSONFields].self).map(Range.init(_:))
        (milliseconds, endKeys) = (try fields.required("ms"), try fields.optional("ends") ?? [])
    }
}
