private import HoldfastBytes
package import RegionFailover

/// The sub-databases of a receiver's store.
package enum LedgerTable: String, Sendable, CaseIterable {
    /// The version of the format, and the highest epoch that the receiver has seen.
    case ledger
    /// The identities of the applied writes, in the same layout as a queue's deduplication table `seen`.
    case applied
    /// The receiver's own data, under its own keys.
    case state
}

extension Row {
    /// The value to put in a table of a receiver's store: `fields`, then their checksum.
    package static func seal(_ fields: [UInt8], key: [UInt8], in table: LedgerTable) -> [UInt8] {
        seal(fields, key: key, inTable: table.rawValue)
    }

    /// Verifies the checksum of a value from a receiver's store, and returns the value without the checksum.
    package static func open(_ value: Span<UInt8>, key: [UInt8], in table: LedgerTable) throws(FormatError) -> [UInt8] {
        try open(value, key: key, inTable: table.rawValue)
    }
}

/// The rows of the table `ledger`.
package enum LedgerRow {
    /// The version of the format; newer versions are refused.
    package static let currentVersion: UInt32 = 1

    /// The key of the row that holds the format version.
    package static let formatKey = Key.text("format")
    /// The key of the row that holds the highest epoch that the receiver has seen.
    package static let epochKey = Key.text("epoch")

    /// Encodes the row that holds the format version.
    package static func format(_ version: UInt32 = currentVersion) -> [UInt8] { [UInt8](bigEndian: version) }

    /// Decodes the version; a newer version may have more fields after it.
    package static func format(decoding fields: Span<UInt8>) throws(FormatError) -> UInt32 {
        var reader = ByteReader(fields)
        let version = try reader.number(UInt32.self, "version")
        guard version > 0 else { throw FormatError("format version 0 was never written") }
        if version == currentVersion { try reader.end("the row 'format'") }
        return version
    }
}

/// A decoded row of the table `applied`, in which a receiver records the identities of the writes it has applied.
package enum AppliedPair: Sendable, Hashable {
    case range(origin: RegionID, incarnation: UInt64, first: UInt64, last: UInt64)
    /// The highest identity that may have been deleted from the table.
    case floor(origin: RegionID, incarnation: UInt64, sequence: UInt64)

    /// Verifies the checksum of a row of the table `applied`, and decodes it.
    package init(_ key: [UInt8], _ value: Span<UInt8>) throws(FormatError) {
        let decoded = try SeenKey(decoding: key.span)
        let fields = try Row.open(value, key: key, in: LedgerTable.applied)
        switch decoded {
        case .range(let origin, let incarnation, let first):
            let last = try Key.number(from: fields.span)
            self = .range(origin: origin, incarnation: incarnation, first: first, last: last)
        case .floor(let origin):
            let (incarnation, sequence) = try SeenRow.floor(decoding: fields.span)
            self = .floor(origin: origin, incarnation: incarnation, sequence: sequence)
        }
    }
}
