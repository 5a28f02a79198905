internal import Bytes
private import FoundationEssentials
internal import Holdfast
internal import Platform
internal import ReplayStore

/// The engine behind a plug: proposes commands to it, and has the entries that it hands over.
///
/// The members tell each other the rest in entries of the same log. These notes begin with a byte 0, and commands never do.
/// They change no state, and are kept in memory only.
final class PluggedEngine: ConsensusEngine {
    /// What the user has given to reach the engine.
    struct Connection: Sendable {
        var isLeading: (@Sendable () -> Bool)?
        var readIndex: (@Sendable () async throws -> UInt64)?
        var propose: @Sendable ([UInt8]) async throws -> Void
    }

    /// An entry that is not a command; later versions may have other ones.
    private enum Note: Codable {
        /// Says nothing: its index is that of a linearizable read. The number makes it different from all others.
        case read(UInt64)
        case report(MemberReport)
        case forget(String)
        /// The process with this number claims the leadership, or keeps it.
        case lead(UInt64)
    }

    private struct State: Sendable {
        var connection: Connection?
        var reports: [String: (report: MemberReport, at: Int64)] = [:]
        /// The process that has claimed the leadership last, and when this member learned of it.
        var leader: (process: UInt64, at: Int64)
        /// The proposals of this process that the engine has not handed over yet, by the hashes of their bytes.
        var expected: [Hash128: AsyncStream<Answer>.Continuation] = [:]
        /// When an entry was added for calls that wait.
        var hastenedAt: Int64 = 0
    }

    private typealias Answer = Result<UInt64, any Error>

    /// After how long without a report a member counts as removed.
    private static let goneMilliseconds: Int64 = 600_000
    /// How many rounds of maintenance a claim to lead is valid; the leader renews it in each.
    private static let claimRounds: Int64 = 5

    let handed = ApplyQueue()
    /// The index of the first command, if the member was empty then and has restored no snapshot since.
    let begin = Lock<UInt64?>(nil)
    private let stateMachine: FailoverStateMachine
    private let options: ReplicaOptions
    private let source: any TimeSource
    private let process = UInt64.random(in: 1...(.max))
    private let state: Lock<State>

    init(_ stateMachine: FailoverStateMachine, _ options: ReplicaOptions, _ source: any TimeSource) {
        (self.stateMachine, self.options, self.source) = (stateMachine, options, source)
        // Another member may lead, and this one has not heard of it yet.
        state = Lock(State(leader: (0, source.elapsedMilliseconds)))
    }

    func connect(_ connection: Connection) { state.withLock { $0.connection = connection } }

    /// Releases the user's closures; later calls fail.
    func close() { state.withLock { $0.connection = nil } }

    // MARK: Proposing

    func propose(_ command: [UInt8], as id: ProposalID, while leadership: Leadership?) async throws(HoldfastError)
        -> UInt64
    {
        // If another member leads and this one does not know yet, the command's session has ended in the log.
        guard leadership == nil || leads else { throw Self.error(.notLeader, "another member leads") }
        return try await send(command)
    }

    /// Tries again while the engine elects a leader: a read changes nothing.
    func barrier() async throws(HoldfastError) -> UInt64 {
        let end = source.elapsedMilliseconds + options.proposalMilliseconds
        var wait = Backoff()
        while true {
            do throws(HoldfastError) {
                return try await read()
            } catch {
                guard error.isOutage else { throw error }
                guard !Task.isCancelled, source.elapsedMilliseconds < end else {
                    throw HoldfastError(code: .logUnavailable, message: "The read was not confirmed. \(error.message)")
                }
            }
            await wait.pause(source)
        }
    }

    private func read() async throws(HoldfastError) -> UInt64 {
        guard let connection = state.withLock({ $0.connection }), let readIndex = connection.readIndex else {
            return try await send(Self.read())
        }
        let index = try await answer { $0.yield(.success(try await readIndex())) }
        if handed.last < index { Task { await hasten(connection) { self.handed.last < index } } }
        return index
    }

    private static func read() -> Note { .read(UInt64.random(in: 0...(.max))) }

    private static func encode(_ note: Note) -> [UInt8] {
        guard let bytes = try? JSONEncoder().encode(note) else { preconditionFailure("a note cannot be encoded") }
        return [0] + bytes
    }

    @discardableResult
    private func send(_ note: Note) async throws(HoldfastError) -> UInt64 { try await send(Self.encode(note)) }

    /// Proposes an entry, and returns its index once the engine has handed it over.
    private func send(_ entry: [UInt8]) async throws(HoldfastError) -> UInt64 {
        guard let connection = state.withLock({ $0.connection }) else {
            throw Self.error(.logUnavailable, "the plug is not connected to it, or was closed. Call 'connect'")
        }
        let (before, key) = (stateMachine.applied.index, XXH3.hash128(entry.span))
        defer { state.withLock { $0.expected[key] = nil } }
        let index = try await answer { answer in
            self.state.withLock { $0.expected[key] = answer }
            try await connection.propose(entry)
            await self.hasten(connection) { self.state.withLock { $0.expected[key] != nil } }
        }
        guard index > before else {
            throw stateMachine.stop(
                Self.error(
                    .logWentBack,
                    "a new entry has index \(index), but \(before) was applied before. The engine's log was created again, "
                        + "or restored from an older state. Nothing was changed. If that was intended, remove this "
                        + "member's directory '\(stateMachine.path)', or keep it: it may have commands that the log has lost"
                )
            )
        }
        return index
    }

    /// Adds entries while the engine has not handed over one that is probably committed.
    ///
    /// Many engines tell followers only with their next message that an entry is committed, which can be a heartbeat
    /// later. An entry is such a message.
    private func hasten(_ connection: Connection, while isMissing: () -> Bool) async {
        var pause: Int64 = 5
        while (try? await source.sleep(milliseconds: pause)) != nil, isMissing() {
            let isDue = state.withLock { state in
                // One entry is enough for all calls that wait.
                let now = source.elapsedMilliseconds
                guard now - state.hastenedAt >= 5 else { return false }
                state.hastenedAt = now
                return true
            }
            if isDue { try? await connection.propose(Self.encode(Self.read())) }
            pause *= 2
        }
    }

    /// After how long without an answer a proposal counts as lost; then the caller proposes it again.
    private static let lostMilliseconds: Int64 = 2500

    /// Waits for an answer of the engine, which may never come.
    private func answer(
        _ body: @escaping @Sendable (AsyncStream<Answer>.Continuation) async throws -> Void
    ) async throws(HoldfastError) -> UInt64 {
        let (answers, answer) = AsyncStream<Answer>.makeStream()
        let call = Task {
            do { try await body(answer) } catch { answer.yield(.failure(error)) }
        }
        let timer = Task { [source, options] in
            try await source.sleep(milliseconds: min(Self.lostMilliseconds, options.proposalMilliseconds / 4))
            answer.finish()
        }
        defer {
            call.cancel()
            timer.cancel()
        }
        for await answer in answers {
            switch answer {
            case .success(let index): return index
            case .failure(let error as HoldfastError) where [.notLeader, .logUnavailable].contains(error.code):
                throw Self.error(.logUnavailable, error.message)
            case .failure(let error): throw Self.error(.outcomeUnknown, "\(error)")
            }
        }
        throw Self.error(.outcomeUnknown, "it has not handed over the entry in time")
    }

    private static func error(_ code: HoldfastError.Code, _ what: String) -> HoldfastError {
        HoldfastError(code: code, message: "The engine: \(what).")
    }

    /// Tells the callers that have proposed these entries that they are in the log.
    func answer(_ entries: [LogEntry]) {
        guard state.withLock({ !$0.expected.isEmpty }) else { return }
        for entry in entries {
            let key = XXH3.hash128(entry.command.span)
            state.withLock { $0.expected.removeValue(forKey: key) }?.yield(.success(entry.index))
        }
    }

    // MARK: Notes

    static func isNote(_ entry: LogEntry) -> Bool { entry.command.first == 0 }

    /// Takes a note that the engine has handed over.
    func take(_ entry: LogEntry) {
        guard let note = try? JSONDecoder().decode(Note.self, from: Data(entry.command.dropFirst())) else { return }
        let now = source.elapsedMilliseconds
        state.withLock { state in
            switch note {
            case .read: break
            case .report(let report): state.reports[report.member] = (report, now)
            case .forget(let member): state.reports[member] = nil
            case .lead(let process): state.leader = (process, now)
            }
        }
    }

    func report(_ member: MemberReport) async throws(HoldfastError) { try await send(.report(member)) }

    func forget(member: String) async throws(HoldfastError) { try await send(.forget(member)) }

    func members() async -> [MemberReport] {
        let oldest = source.elapsedMilliseconds - Self.goneMilliseconds
        return state.withLock { state in
            state.reports = state.reports.filter { $0.value.at > oldest }
            return state.reports.values.map(\.report).sorted { $0.member < $1.member }
        }
    }

    // MARK: Leading

    /// Whether this member leads, as far as it knows.
    private var leads: Bool {
        if let isLeading = state.withLock({ $0.connection?.isLeading }) { return isLeading() }
        return state.withLock { $0.leader.process } == process && !isClaimOver
    }

    private var isClaimOver: Bool {
        let age = source.elapsedMilliseconds - state.withLock { $0.leader.at }
        return age > Self.claimRounds * options.maintenanceMilliseconds
    }

    /// Claims the leadership, unless the engine itself decides who leads.
    private func claim() async {
        guard state.withLock({ $0.connection?.isLeading == nil }) else { return }
        // After a failed claim, the next round claims again.
        _ = try? await send(.lead(process))
    }

    func lead(as member: String, _ body: @escaping @Sendable (Leadership) async throws -> Void) async throws {
        let round = options.maintenanceMilliseconds
        while !leads {
            if isClaimOver { await claim() }
            try await source.sleep(milliseconds: Int64.random(in: round / 8...round / 4))
        }
        try await withThrowingTaskGroup { group in
            group.addTask { try await body(Leadership(member: member, token: [])) }
            group.addTask {
                while self.leads {
                    try await self.source.sleep(milliseconds: round / 2)
                    if self.leads { await self.claim() }
                }
            }
            try await group.next()
            group.cancelAll()
        }
    }
}
