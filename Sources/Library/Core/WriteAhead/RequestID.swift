public import ReplayFormat

/// The ID of a client's request, which an outbox and a write-ahead log store in the `clock` field of its write.
package enum RequestID {
    /// The prefix of an outbox write's clock that marks the rest as a request ID.
    package static let mark = Array("holdfast-request:".utf8)

    /// Extracts the request ID from the clock of an outbox write or of a log entry.
    package static func find(in clock: [UInt8]) -> ArraySlice<UInt8>? {
        if clock.starts(with: mark) { return clock[mark.count...] }
        return clock.starts(with: WALState.clockPrefix) ? clock.dropFirst(WALEntry.requestOffset) : nil
    }
}

extension OutstandingWrite {
    /// The ID of the client's request, if `OutboxTable.save` or a ``ReplicatedDatabase`` created this write.
    ///
    /// The ID is stored in ``clock``.
    public var request: String? { RequestID.find(in: clock).map { String(decoding: $0, as: UTF8.self) } }

    /// Whether ``clock`` has something by which a receiver can order the write; a request ID is no version.
    var hasVersion: Bool { !clock.isEmpty && RequestID.find(in: clock) == nil }
}
