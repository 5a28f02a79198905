import Foundation
import Holdfast

@testable import HoldfastCore
@testable import RaftApply
@testable import ReplayFormat
@testable import ReplayStore

/// Builds a log entry by entry, and records the outcome and the digest after each.
@MainActor final class Recorder {
    nonisolated static let cluster = Array("fixture".utf8)
    static let regions: [RegionID] = ["us", "eu", "ap"]

    let machine: FailoverStateMachine
    var now = Timestamp(milliseconds: 1_700_000_000_000)
    private var entries: [LogEntry] = []
    private var lines: [String] = []
    private var session = SessionID(index: 0, nonce: 0)
    private var commandSequence: UInt64 = 0
    private var writeSequence: UInt64 = 100

    init() async throws {
        machine = try await FailoverStateMachine.open(at: "replica", cluster: Self.cluster)
        try await openSession(nonce: 7)
    }

    // MARK: Entries

    /// Releases up to 1.3.0 send no `wallTime`.
    func openSession(nonce: UInt64, wallTime: Timestamp? = nil) async throws {
        let payload = wallTime.map { withUnsafeBytes(of: $0.milliseconds.bigEndian) { [UInt8]($0) } } ?? []
        let id = ProposalID(session: SessionID(index: 0, nonce: nonce), sequence: 0)
        try await apply(
            CommandEnvelope(id: id, respondedBelow: 0, now: now, kind: CommandEnvelope.openSession, payload: payload)
        )
        session = SessionID(index: machine.applied.index, nonce: nonce)
        commandSequence = 0
    }

    /// Creates the envelope of the session's next command.
    func envelope(kind: UInt8, payload: [UInt8] = []) -> CommandEnvelope {
        commandSequence += 1
        now = now.advanced(by: 10)
        return CommandEnvelope(
            id: ProposalID(session: session, sequence: commandSequence),
            respondedBelow: max(1, commandSequence - 1),
            now: now,
            elapsedMilliseconds: 10,
            kind: kind,
            payload: payload
        )
    }

    /// Records an entry; returns nil unless its command was executed and has an outcome.
    @discardableResult func apply(_ envelope: CommandEnvelope) async throws -> FailoverOutcome? {
        let outcome = try await machine.apply([addEntry(envelope.encoded())])[0].outcome
        guard case .executed(let bytes) = outcome else {
            try await addLine(outcome: "\(outcome)")
            return nil
        }
        guard !bytes.isEmpty else {
            try await addLine(outcome: "none")
            return nil
        }
        let row = try RaftRows.Outcome(decoding: bytes.span)
        try await addLine(outcome: row.agreed.hex)
        return try FailoverOutcome.decode(row)
    }

    /// Records a command, and traps unless it succeeds or is refused with `code`, so that no step misses its purpose.
    @discardableResult
    func run(_ command: FailoverCommand, refusedWith code: HoldfastError.Code? = nil) async throws -> FailoverOutcome {
        guard let outcome = try await apply(envelope(kind: command.kind, payload: command.encoded())) else {
            fatalError("\(command) was not executed")
        }
        let refusal: HoldfastError? = if case .refused(let error) = outcome { error } else { nil }
        precondition(refusal?.code == code, "\(command) has the outcome \(outcome)")
        return outcome
    }

    func add(note: [UInt8]) async throws {
        _ = addEntry(note)
        try await addLine(outcome: "note")
    }

    private func addEntry(_ bytes: [UInt8]) -> LogEntry {
        // Leave gaps, as an engine's internal entries do.
        let entry = LogEntry(index: UInt64(entries.count + 1) * 2, command: bytes)
        entries.append(entry)
        return entry
    }

    private func addLine(outcome: String) async throws {
        let entry = entries[lines.count]
        lines.append("\(entry.index) \(entry.command.hex) \(outcome) \(try await machine.digest().digest)\n")
    }

    // MARK: Files

    /// Delivers the entries so far to a plug, and writes its snapshot and a rollback copy of that.
    func writeSnapshots() async throws {
        let plug = RaftPlug(try await .open(at: "plug", cluster: Self.cluster), options: ReplicaOptions(name: "n1"))
        for entry in entries { plug.apply(entry.command, at: entry.index) }
        try plug.snapshot(to: "./snapshot")
        try RaftPlug.copyForRollback("./snapshot", to: "./rollback", epochSeen: epoch ?? 0)
        await plug.close()
    }

    func finish() async throws {
        await machine.close()
        try lines.joined().write(toFile: "log", atomically: true, encoding: .utf8)
    }

    // MARK: Common steps

    func newWrites(_ count: Int) -> [OutstandingWrite] {
        (0..<count).map { _ in
            writeSequence += 1
            return OutstandingWrite(
                origin: "us",
                incarnation: 3,
                sequence: writeSequence,
                key: "k\(writeSequence)",
                value: "v"
            )
        }
    }

    func frames(_ writes: [OutstandingWrite]) -> [LogFrame] {
        LogFrame.build(writes, enqueuedAt: now, marksAppends: false, level: 1)
    }

    func append(_ writes: [OutstandingWrite], to region: RegionID, refusedWith code: HoldfastError.Code? = nil)
        async throws
    {
        try await run(.append([region], frames(writes), ifEpoch: nil), refusedWith: code)
    }

    func configure(_ regions: [RegionID]) async throws {
        let configuration = FailoverConfiguration(local: "us", regions: regions, automaticFailover: true)
        try await run(.configure(configuration, limits: nil, force: true, ifEpoch: nil))
    }

    var epoch: UInt64? { machine.machine?.epoch }

    /// The queue and the position of a region's first queued entry.
    func head(of region: RegionID) async throws -> FailoverCommand.QueuePlace {
        let fields = try await machine.store.read { (view) throws(HoldfastError) in
            try view.row(Key.region(region), in: .regions) ?? []
        }
        let row = try RegionRow(decoding: fields.span)
        return FailoverCommand.QueuePlace(queue: row.number, position: row.headPosition)
    }

    /// Empties the queues and clears their resync marks, so that the next steps start from a known state.
    func emptyQueues() async throws {
        for queue in try await machine.statistics() {
            if queue.entries > 0 { try await run(.drain(queue.region, max: 1000)) }
            if queue.needsResync { try await run(.clearResync(queue.region)) }
        }
    }

    func readmit(_ region: RegionID) async throws {
        try await run(.heartbeat(region))
        try await run(.readmit(region, maximumPending: 5, force: true, ifEpoch: epoch))
    }

    /// Makes `us` the primary again after a failover.
    func failBack() async throws {
        try await readmit("us")
        try await run(.switchover("us", ifEpoch: epoch))
    }
}
