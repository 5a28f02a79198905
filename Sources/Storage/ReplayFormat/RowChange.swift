private import HoldfastBytes

/// One change of a table, as a record of the journal stores it.
///
/// A record is the number of the transaction in 8 bytes, then its changes in order. Numbers are big-endian:
///
/// | bytes | content |
/// |---|---|
/// | 1 | the kind |
/// | 1, then that many | the table's name |
/// | 2, then that many | the key |
/// | 4, then that many | the value: a row with its checksum, or a complete block of a queue |
package struct RowChange: Sendable, Hashable {
    package enum Kind: UInt8, Sendable {
        /// Writes a key-value pair, replacing any pair with the same key in the data file.
        case put = 1
        /// Inserts a key-value pair whose key is known not to be in the data file.
        case add = 2
        /// Appends a block at the end of a queue's table.
        case append = 3
        /// Deletes a pair.
        case delete = 4
        /// Deletes the pair with the lowest key in the table.
        case deleteFirst = 5
        /// Creates the table.
        case make = 6
        /// Deletes every pair of the table.
        case clear = 7
    }

    package var kind: Kind
    package var table: Table
    package var key: [UInt8]
    package var value: [UInt8]

    package init(_ kind: Kind, _ table: Table, key: [UInt8] = [], value: [UInt8] = []) {
        self.kind = kind
        self.table = table
        self.key = key
        self.value = value
    }

    /// Appends the encoding of the change up to, but not including, its value.
    package func encodeHeader(to record: inout [UInt8]) {
        let (name, valueSize) = (table.name.utf8, UInt32(value.count))
        record.append(addingCapacity: 8 + name.count + key.count) {
            $0.append(kind.rawValue)
            $0.append(UInt8(name.count))
            $0.append(copying: name.span)
            $0.append(bigEndian: UInt16(key.count))
            $0.append(copying: key.span)
            $0.append(bigEndian: valueSize)
        }
    }

    /// Calls `body` with each change of a record, in order, and returns the number of its transaction.
    package static func read(
        _ record: Span<UInt8>,
        _ body: (RowChange) -> Void
    ) throws(FormatError) -> UInt64 {
        var reader = ByteReader(record)
        let transaction = try reader.number(UInt64.self, "transaction")
        while reader.remaining > 0 {
            guard let kind = Kind(rawValue: try reader.byte("kind")) else {
                throw FormatError("a change in the journal has an unknown kind")
            }
            let name = try reader.array(Int(try reader.byte("table")), "table")
            guard let table = Table(name: String(decoding: name, as: UTF8.self)) else {
                throw FormatError("a journal change names the unknown table '\(String(decoding: name, as: UTF8.self))'")
            }
            let key = try reader.array(Int(try reader.number(UInt16.self, "key")), "key")
            let value = try reader.array(Int(try reader.number(UInt32.self, "value")), "value")
            body(RowChange(kind, table, key: key, value: value))
        }
        return transaction
    }
}
