private import HoldfastBytes

/// The row `journal` of the table `superblock`, which records how much of the journal has been checkpointed.
package struct JournalMetadata: Sendable, Hashable {
    /// The identity of the journal, which distinguishes its files from those of an earlier journal.
    package struct ID: Sendable, Hashable {
        package var high: UInt64
        package var low: UInt64

        package init(high: UInt64, low: UInt64) {
            self.high = high
            self.low = low
        }
    }

    /// The journal that holds the records after ``record``; nil if there is none and the data file is complete.
    package var id: ID?
    /// The number of the last journal record whose changes have been checkpointed to the data file.
    package var record: UInt64
    /// The number of the last transaction that is in the data file.
    package var transaction: UInt64

    package init(id: ID?, record: UInt64, transaction: UInt64) {
        self.id = id
        self.record = record
        self.transaction = transaction
    }

    /// The row's fields, without the checksum.
    package func encoded() -> [UInt8] {
        var fields = [UInt8](bigEndian: id?.high ?? 0)
        fields.append(bigEndian: id?.low ?? 0)
        fields.append(bigEndian: record)
        fields.append(bigEndian: transaction)
        return fields
    }

    package init(decoding fields: Span<UInt8>) throws(FormatError) {
        var reader = ByteReader(fields)
        let high = try reader.number(UInt64.self, "journal")
        let low = try reader.number(UInt64.self, "journal")
        id = high == 0 && low == 0 ? nil : ID(high: high, low: low)
        record = try reader.number(UInt64.self, "record")
        transaction = try reader.number(UInt64.self, "transaction")
        try reader.end("the row 'journal'")
    }

    static let key = Key.text(Superblock.Name.journal.rawValue)
    /// The table name that goes into this row's checksum while a journal is in use, so that older versions reject it.
    static let tableName = "superblock/journal"

    /// Whether the encoded row has a non-zero journal ID, which means that a journal is in use.
    static func isInUse(_ fields: Span<UInt8>) -> Bool {
        fields.count >= 16 && (fields.bigEndian(at: 0) != 0 || fields.bigEndian(at: 8) != 0)
    }
}
