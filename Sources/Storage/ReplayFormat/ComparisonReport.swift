private import HoldfastBytes
package import RegionFailover

/// What the comparison of the regions' databases has found, and how far it is: the row `comparison` of the superblock.
package struct ComparisonReport: Sendable, Hashable {
    /// A part of a table in which one region's database differs from others.
    package struct Difference: Sendable, Hashable {
        package var region: RegionID
        package var others: [RegionID]
        package var table: String
        /// The range of keys, or what else differs, as text for operators.
        package var range: String
        /// Whether a majority of the databases agrees against this one.
        package var isOutvoted: Bool

        package init(region: RegionID, others: [RegionID], table: String, range: String, isOutvoted: Bool) {
            (self.region, self.others, self.table, self.range, self.isOutvoted) = (
                region, others, table, range, isOutvoted
            )
        }
    }

    /// A place in a pass through all tables.
    package struct Cursor: Sendable, Hashable {
        package static let start = Self(table: "", after: nil)

        package var table: String
        /// The encoded primary key of the last row that was compared; nil at the start of the table.
        package var after: [String]?

        package init(table: String, after: [String]?) { (self.table, self.after) = (table, after) }
    }

    /// A finished pass.
    package struct Pass: Sendable, Hashable {
        package var finished: Timestamp
        /// The number of the primary's rows that were read.
        package var rows: UInt64
        /// The regions that did not take part in all of it.
        package var missed: [RegionID]

        package init(finished: Timestamp, rows: UInt64, missed: [RegionID]) {
            (self.finished, self.rows, self.missed) = (finished, rows, missed)
        }
    }

    package static let key = Key.text(Superblock.Name.comparison.rawValue)
    /// The maximum numbers of differences of one region, and of skipped tables, that are listed.
    private static let (differencesMax, skippedMax) = (24, 100)

    package var differences: [Difference] = []
    /// Why regions cannot be compared at present.
    package var uncompared: [RegionID: String] = [:]
    /// Why tables were skipped.
    package var skipped: [String: String] = [:]
    /// The number of the last pass that an operator has requested, and of the last such pass that has finished.
    package var requested: UInt64 = 0
    package var verified: UInt64 = 0
    /// Where the current pass is, and how many rows it has read.
    package var cursor = Cursor.start
    package var rows: UInt64 = 0
    package var lastPass: Pass?

    package init() {}

    /// The regions that differ from a majority of the databases.
    package var outvoted: Set<RegionID> { Set(differences.filter(\.isOutvoted).map(\.region)) }

    /// Describes a region's differences, as the rest of a sentence that begins with "Its rows"; nil if it has none.
    package func diagnosis(of region: RegionID) -> String? {
        let own = differences.filter { $0.region == region }
        guard !own.isEmpty else { return nil }
        let others = Set(own.flatMap(\.others)).sorted().map(\.rawValue).joined(separator: " and ")
        let places = own.prefix(4).map { "table '\($0.table)' (\($0.range))" } + (own.count > 4 ? ["and more"] : [])
        let vote = outvoted.contains(region) ? "so it ranks last for a promotion" : "and there is no majority"
        return "differ from those of \(others) in \(places.joined(separator: ", ")), \(vote)"
    }

    /// Why a region's rows are not known to be equal, apart from any differences; nil if they were compared.
    package func gap(of region: RegionID) -> String? {
        uncompared[region]
            ?? (lastPass?.missed.contains(region) == false ? nil : "it has not been through a whole pass yet")
    }

    /// Sorts the findings, so that equal ones compare as equal, and cuts them to their limits.
    package mutating func normalise() {
        differences = Dictionary(grouping: differences, by: \.region).sorted { $0.key < $1.key }.flatMap { _, own in
            own.sorted { ($0.isOutvoted ? 0 : 1, $0.table) < ($1.isOutvoted ? 0 : 1, $1.table) }.prefix(
                Self.differencesMax
            )
        }
        for table in skipped.keys.sorted().dropFirst(Self.skippedMax) { skipped[table] = nil }
    }
}

// MARK: - Encoding

extension ComparisonReport {
    package func encoded() -> [UInt8] {
        var bytes: [UInt8] = []
        func text(_ text: String) {
            bytes.append(varint: UInt64(text.utf8.count))
            bytes += text.utf8
        }
        func list<Element>(_ elements: [Element], _ append: (Element) -> Void) {
            bytes.append(bigEndian: UInt16(clamping: elements.count))
            for element in elements.prefix(Int(UInt16.max)) { append(element) }
        }
        for number in [requested, verified, rows] { bytes.append(bigEndian: number) }
        text(cursor.table)
        list(cursor.after ?? [], text)
        list(differences) { difference in
            bytes.append(region: difference.region)
            bytes.append(regions: difference.others)
            text(difference.table)
            text(difference.range)
            bytes.append(difference.isOutvoted ? 1 : 0)
        }
        list(uncompared.sorted { $0.key < $1.key }) {
            bytes.append(region: $0.key)
            text($0.value)
        }
        list(skipped.sorted { $0.key.utf8.lexicographicallyPrecedes($1.key.utf8) }) {
            text($0.key)
            text($0.value)
        }
        bytes.append(lastPass == nil ? 0 : 1)
        if let lastPass {
            bytes.append(bigEndian: lastPass.finished.milliseconds)
            bytes.append(bigEndian: lastPass.rows)
            bytes.append(regions: lastPass.missed)
        }
        return bytes
    }

    package init(decoding fields: Span<UInt8>) throws(FormatError) {
        var reader = ByteReader(fields)
        try self.init(&reader)
        try reader.end("the row 'comparison'")
    }

    package init(_ reader: inout ByteReader) throws(FormatError) {
        requested = try reader.number(UInt64.self, "requested")
        verified = try reader.number(UInt64.self, "verified")
        rows = try reader.number(UInt64.self, "rows")
        cursor.table = try reader.sizedText()
        var key: [String] = []
        for _ in 0..<(try reader.number(UInt16.self, "key")) { key.append(try reader.sizedText()) }
        cursor.after = key.isEmpty ? nil : key
        for _ in 0..<(try reader.number(UInt16.self, "differences")) {
            let difference = Difference(
                region: try reader.region("region"),
                others: try reader.regions(),
                table: try reader.sizedText(),
                range: try reader.sizedText(),
                isOutvoted: try reader.flag("outvoted")
            )
            differences.append(difference)
        }
        for _ in 0..<(try reader.number(UInt16.self, "uncompared")) {
            let region = try reader.region("region")
            uncompared[region] = try reader.sizedText()
        }
        for _ in 0..<(try reader.number(UInt16.self, "skipped")) {
            let table = try reader.sizedText()
            skipped[table] = try reader.sizedText()
        }
        guard try reader.flag("last pass") else { return }
        lastPass = Pass(
            finished: Timestamp(milliseconds: try reader.signed("finished")),
            rows: try reader.number(UInt64.self, "rows"),
            missed: try reader.regions()
        )
    }
}

extension ByteReader {
    fileprivate mutating func sizedText() throws(FormatError) -> String {
        let count = try length("text", limit: remaining)
        guard let text = String(validating: try array(count, "text"), as: UTF8.self) else {
            throw FormatError("a text of the comparison is not valid UTF-8")
        }
        return text
    }
}
