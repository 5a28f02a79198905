import Holdfast

@testable import HoldfastCore
@testable import RaftApply
@testable import ReplayFormat
@testable import ReplayStore

extension Recorder {
    /// Records the rules of client sessions, and takes the snapshot between the parts of a command.
    func recordSessionsAndSnapshot() async throws {
        try await apply(envelope(kind: CommandEnvelope.checkDigest))
        let command = FailoverCommand.append(["eu"], frames(newWrites(4)), ifEpoch: nil)
        let whole = envelope(kind: command.kind, payload: command.encoded())
        let parts = [whole.payload[..<10], whole.payload[10..<20], whole.payload[20...]].enumerated().map {
            var part = whole
            part.id.part = UInt32($0.offset)
            part.parts = 3
            part.payload = Array($0.element)
            return part
        }
        try await apply(parts[0])
        try await writeSnapshots()
        // The last part arrives too early, then in order, and then as a duplicate.
        for number in [2, 1, 2, 2] { try await apply(parts[number]) }

        var beyondWindow = envelope(kind: CommandEnvelope.checkDigest)
        beyondWindow.id.sequence = beyondWindow.respondedBelow + ReplicationLimits.sessionWindow
        try await apply(beyondWindow)
        var tooLate = envelope(kind: CommandEnvelope.checkDigest)
        tooLate.now = now.advanced(by: ReplicationLimits.clockStepMilliseconds + 1)
        try await apply(tooLate)
        var expiring = envelope(kind: CommandEnvelope.checkDigest)
        expiring.respondedBelow = .max
        try await apply(expiring)
        try await openSession(nonce: 8)
    }
}
