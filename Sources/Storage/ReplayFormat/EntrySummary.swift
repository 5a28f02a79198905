package import RegionFailover

/// The fields of an entry that can be read without an allocation, for scans that filter or count many entries.
package struct EntrySummary: Sendable {
    package var position: UInt64
    package var enqueuedAt: Timestamp
    package var origin: RegionID
    package var kind: OutstandingWrite.Kind
    /// The total size of the key, the value and the clock, in bytes.
    package var rawBytes: Int
}

extension EntrySummary {
    package init(_ write: borrowing OutstandingWrite, position: UInt64, enqueuedAt: Timestamp) {
        self.init(
            position: position,
            enqueuedAt: enqueuedAt,
            origin: write.origin,
            kind: write.kind,
            rawBytes: write.rawBytes
        )
    }
}
