private import HoldfastBytes
package import RegionFailover

/// The replicated state that keeps replicas from assigning an identity twice.
///
/// Receivers skip a write whose identity they have seen, so a counter in the replicated state is not enough. Two
/// clusters can have the same name, which the random ``nonce`` in their origins makes harmless. And the log can go back
/// without a rollback, after a lost quorum or a restore of all volumes. No member can detect that, so the sequence
/// numbers jump to the current time whenever it may have happened: after a session was opened, as each restarted member
/// and each new leader does, and after a long pause between two writes.
package struct Numbering: Sendable, Hashable {
    /// The pause between two committed writes after which the sequence numbers jump.
    package static let pauseMilliseconds: Int64 = 60_000

    /// The random part of every origin that the replicas assign.
    package let nonce: UInt64
    /// The lowest sequence number that a committed write of any origin can get; it never decreases.
    package private(set) var sequenceMin: UInt64 = 0
    /// The latest time of any committed write.
    private var lastWriteAt = Timestamp(milliseconds: 0)
    /// The wall clock of the member that opened the last session; nil if a committed write has followed that session.
    private var sessionOpenedAt: Timestamp?

    package init(nonce: UInt64) { self.nonce = nonce }

    /// Makes the sequence numbers jump at the next committed write.
    package mutating func recordSession(openedAt time: Timestamp) { sessionOpenedAt = time }

    /// Raises ``sequenceMin`` if a jump is due before a committed write.
    ///
    /// - Parameters:
    ///   - entryTime: The time in the application's entry; nil if it is implausible.
    ///   - logTime: The log's time.
    package mutating func recordWrite(at entryTime: Timestamp?, logTime: Timestamp) {
        var time = max(entryTime ?? logTime, logTime)
        // The log's time goes back with the log, and lags after an outage. If the application supplies no better time,
        // only the session's time is later than the writes that the log has lost.
        if time != entryTime, let sessionOpenedAt { time = max(time, sessionOpenedAt) }
        if sessionOpenedAt != nil || time >= lastWriteAt.advanced(by: Self.pauseMilliseconds) {
            sequenceMin = max(sequenceMin, WriteIdentity.firstSequence(at: time))
        }
        lastWriteAt = max(lastWriteAt, time)
        sessionOpenedAt = nil
    }

    /// The fields, with which ``RaftRows/Applied`` ends.
    package func encoded() -> [UInt8] {
        var bytes = [UInt8](bigEndian: nonce)
        bytes.append(bigEndian: sequenceMin)
        bytes.append(bigEndian: lastWriteAt.milliseconds)
        if let sessionOpenedAt { bytes.append(bigEndian: sessionOpenedAt.milliseconds) }
        return bytes
    }

    /// Decodes the fields that ``encoded()`` has written.
    init(_ reader: inout ByteReader) throws(FormatError) {
        nonce = try reader.number(UInt64.self, "nonce")
        sequenceMin = try reader.number(UInt64.self, "lowest sequence")
        lastWriteAt = Timestamp(milliseconds: try reader.signed("last write"))
        if reader.remaining > 0 { sessionOpenedAt = Timestamp(milliseconds: try reader.signed("last session")) }
    }
}
