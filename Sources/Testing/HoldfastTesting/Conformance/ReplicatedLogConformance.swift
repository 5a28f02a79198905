public import RaftApply
import ReplayStore

/// Test cases that any implementation of `ReplicatedLog` must pass.
///
/// ```swift
/// let conformance = ReplicatedLogConformance {
///     let engine = try await startEngine()
///     return ReplicatedLogConformance.Cluster(connect: { engine.connect() }, end: { await engine.close() })
/// }
/// for test in conformance.cases { try await test.run() }
/// ```
///
/// With Swift Testing, pass ``cases`` as the arguments of a test, so that each case is reported separately.
public struct ReplicatedLogConformance: Sendable {
    /// The engine that one test case runs against.
    public struct Cluster: Sendable {
        let connect: @Sendable () async throws -> any ReplicatedLog
        let changeLeader: @Sendable () async throws -> Void
        let end: @Sendable () async -> Void

        /// Describes an engine with an empty log.
        ///
        /// - Parameters:
        ///   - connect: Connects another member; the case closes the connection.
        ///   - changeLeader: Forces a change of the engine's leader, for example by restarting it. By default, the
        ///     cases run without leader changes.
        ///   - end: Shuts the engine down at the end of the test case.
        public init(
            connect: @escaping @Sendable () async throws -> any ReplicatedLog,
            changeLeader: @escaping @Sendable () async throws -> Void = {},
            end: @escaping @Sendable () async -> Void = {}
        ) { (self.connect, self.changeLeader, self.end) = (connect, changeLeader, end) }
    }

    private let start: @Sendable () async throws -> Cluster
    let secondsMax: Int

    /// Creates the suite.
    ///
    /// - Parameter start: Starts an engine with an empty log; it is called once per test case.
    public init(start: @escaping @Sendable () async throws -> Cluster) {
        self.init(secondsMax: ConformanceWrites.secondsMax, start: start)
    }

    package init(secondsMax: Int, start: @escaping @Sendable () async throws -> Cluster) {
        (self.secondsMax, self.start) = (secondsMax, start)
    }

    /// Creates the suite for an engine that needs no teardown.
    ///
    /// - Parameter fresh: Creates an empty log, and returns a closure that connects a member to it. It is called once
    ///   per test case, and the case closes its connections.
    public init(
        fresh: @escaping @Sendable () async throws -> @Sendable () async throws -> any ReplicatedLog
    ) { self.init { Cluster(connect: try await fresh()) } }

    /// All test cases of the suite.
    public var cases: [ConformanceCase] { proposing + following + trimming + members + leading + replicas }

    // MARK: Logs

    /// A test case with its own engine, which is shut down when the case ends.
    func clusterCase(
        _ rule: ConformanceRule,
        _ name: String,
        _ body: @escaping @Sendable (Cluster) async throws -> Void
    ) -> ConformanceCase {
        ConformanceCase(rule, name) {
            let cluster = try await start()
            do {
                try await within(secondsMax) { try await body(cluster) }
            } catch {
                await cluster.end()
                throw error
            }
            await cluster.end()
        }
    }

    /// Creates a test case whose `body` gets `count` connections to a new log, which are closed when the case ends.
    func logCase(
        _ rule: ConformanceRule,
        _ name: String,
        logs count: Int = 1,
        _ body: @escaping @Sendable ([any ReplicatedLog]) async throws -> Void
    ) -> ConformanceCase {
        clusterCase(rule, name) { cluster in
            var logs: [any ReplicatedLog] = []
            for _ in 0..<count { logs.append(try await cluster.connect()) }
            do {
                try await body(logs)
            } catch {
                for log in logs { await log.close() }
                throw error
            }
            for log in logs { await log.close() }
        }
    }

    static func id(_ sequence: UInt64, part: UInt32 = 0) -> ProposalID {
        ProposalID(session: SessionID(index: 1, nonce: 9), sequence: sequence, part: part)
    }

    static func bytes(_ text: String) -> [UInt8] { Array(text.utf8) }

    /// Proposes commands one after another, and returns their indices.
    @discardableResult
    func propose(_ range: ClosedRange<UInt64>, to log: any ReplicatedLog) async throws -> [UInt64] {
        var indices: [UInt64] = []
        for sequence in range {
            indices.append(try await log.propose(Self.bytes("command \(sequence)"), as: Self.id(sequence)))
        }
        return indices
    }

    /// Reads the entries after `index` until the index `last` has been reached, and omits redelivered entries.
    func entries(_ log: any ReplicatedLog, after index: UInt64 = 0, through last: UInt64) async throws
        -> [LogEntry]
    {
        var entries: [LogEntry] = []
        for try await delivery in log.entries(after: index) {
            guard case .entries(let some) = delivery else {
                throw ConformanceFailure("the log reported trimmed entries: \(delivery)")
            }
            try require(!some.isEmpty, "a delivery is empty")
            for entry in some where entry.index > entries.last?.index ?? index { entries.append(entry) }
            if entries.last?.index ?? 0 >= last { break }
        }
        return entries
    }

    // MARK: Proposing

    private var proposing: [ConformanceCase] {
        [
            logCase(.entries, "a command is delivered unchanged, at its index") { logs in
                let command = (0...255).map { UInt8($0) }
                let index = try await logs[0].propose(command, as: Self.id(1))
                let entries = try await entries(logs[0], through: index)
                try require(entries.map(\.command), is: [command], "the command")
                try require(entries.map(\.index), is: [index], "the index")
            },
            logCase(.entries, "commands that are proposed one after another have rising indices in that order") {
                logs in
                let indices = try await propose(1...20, to: logs[0])
                try require(indices == indices.sorted() && Set(indices).count == 20, "indices: \(indices)")
                let entries = try await entries(logs[0], through: indices.last ?? 0)
                try require(entries.map(\.index), is: indices, "the indices")
                try require(entries.map(\.command), is: (1...20).map { Self.bytes("command \($0)") }, "the commands")
            },
            logCase(
                .entries,
                "commands that are proposed at the same time are each delivered once, at different indices",
                logs: 2
            ) { logs in
                let indices = try await withThrowingTaskGroup(of: UInt64.self) { group in
                    for sequence in 1...64 as ClosedRange<UInt64> {
                        let log = logs[Int(sequence) % 2]
                        group.addTask {
                            try await log.propose(Self.bytes("command \(sequence)"), as: Self.id(sequence))
                        }
                    }
                    return try await group.reduce(into: []) { $0.append($1) }
                }
                let entries = try await entries(logs[0], through: indices.max() ?? 0)
                try require(entries.map(\.index), is: indices.sorted(), "the indices")
                try require(Set(entries.map(\.command)).count, is: 64, "commands")
            },
            logCase(.retries, "a repeated proposal is delivered at the index that it returns, new or old", logs: 2) {
                logs in
                let first = try await logs[0].propose(Self.bytes("once"), as: Self.id(1))
                let again = try await logs[1].propose(Self.bytes("once"), as: Self.id(1))
                let last = try await logs[0].propose(Self.bytes("next"), as: Self.id(2))
                let entries = try await entries(logs[1], through: last)
                let once = entries.filter { $0.command == Self.bytes("once") }.map(\.index)
                try require(once, is: Set([first, again]).sorted(), "the indices")
                try require(entries.count, is: once.count + 1, "entries")
            },
            logCase(.parts, "each part of a command is a separate entry") { logs in
                var last: UInt64 = 0
                for part in 0..<3 as Range<UInt32> {
                    last = try await logs[0].propose(Self.bytes("part \(part)"), as: Self.id(1, part: part))
                }
                try require(try await entries(logs[0], through: last).count, is: 3, "entries")
            },
            logCase(.parts, "a command of 1 MiB is accepted, and a larger one is refused") { logs in
                let largest = [UInt8](repeating: 7, count: ReplicationLimits.commandBytesMax)
                let index = try await logs[0].propose(largest, as: Self.id(1))
                try require(
                    try await entries(logs[0], through: index).first?.command == largest,
                    "the command has changed"
                )
                let code = try await code { _ = try await logs[0].propose(largest + [1], as: Self.id(2)) }
                try require(code, is: .tooLarge, "the error")
            },
        ]
    }

    // MARK: Following

    private var following: [ConformanceCase] {
        [
            logCase(.entries, "every follower gets the same entries, whenever it starts", logs: 3) { logs in
                async let early = entries(logs[1], through: 1)
                let indices = try await propose(1...30, to: logs[0])
                let last = indices.last ?? 0
                let late = try await entries(logs[2], through: last)
                try require(try await entries(logs[1], through: last), is: late, "the entries")
                try require(
                    late.prefix(try await early.count).elementsEqual(try await early),
                    "the first entries differ"
                )
            },
            logCase(.repetition, "a follower that starts after an index gets only later entries") { logs in
                let indices = try await propose(1...10, to: logs[0])
                let entries = try await entries(logs[0], after: indices[5], through: indices[9])
                try require(entries.map(\.index), is: Array(indices[6...]), "the indices")
            },
            logCase(.entries, "a follower gets commands that are proposed meanwhile", logs: 2) { logs in
                let first = try await propose(1...2, to: logs[0])
                async let followed = entries(logs[1], through: (first.last ?? 0) + 10)
                let more = try await propose(3...20, to: logs[0])
                try require(try await followed.map(\.index).starts(with: first + more.prefix(4)), "entries are missing")
            },
            logCase(.reads, "a barrier is not below any acknowledged entry, and is delivered", logs: 2) { logs in
                for round in 0..<5 as Range<UInt64> {
                    let index = try await logs[0].propose(Self.bytes("\(round)"), as: Self.id(round + 1))
                    let barrier = try await logs[1].barrier()
                    try require(barrier >= index, "the barrier is \(barrier), after \(index) was acknowledged")
                    let entries = try await entries(logs[1], through: index)
                    try require(
                        entries.last?.index ?? 0 >= barrier,
                        "no entry was delivered up to the barrier \(barrier)"
                    )
                }
            },
            logCase(.reads, "a barrier of an empty log returns at once") { logs in
                let barrier = try await logs[0].barrier()
                let index = try await logs[0].propose(Self.bytes("first"), as: Self.id(1))
                try require(barrier < index, "the barrier was \(barrier), and the first index is \(index)")
            },
            logCase(
                .identity,
                "all members see the same identity, and a last index that is not below any entry",
                logs: 2
            ) {
                logs in
                let index = try await propose(1...3, to: logs[0]).last ?? 0
                let (first, second) = (try await logs[0].identity(), try await logs[1].identity())
                try require(first.cluster, is: second.cluster, "the cluster")
                try require(!first.cluster.isEmpty && first.cluster.count <= 64, "the cluster is \(first.cluster)")
                try require(min(first.lastIndex, second.lastIndex) >= index, "the last index is below \(index)")
            },
            logCase(.identity, "following from an index far beyond the end fails with logWentBack") {
                logs in
                try await propose(1...2, to: logs[0])
                let code = try await code { for try await _ in logs[0].entries(after: 1 << 40) { break } }
                try require(code, is: .logWentBack, "the error")
            },
            logCase(.entries, "a follower stops when its task is cancelled") { logs in
                let log = logs[0]
                let last = try await propose(1...2, to: log).last ?? 0
                let task = Task {
                    for try await delivery in log.entries(after: 0) {
                        if case .entries(let some) = delivery, some.last?.index == last { return true }
                    }
                    return false
                }
                _ = try await task.value
                let waiting = Task { for try await _ in log.entries(after: last) {} }
                waiting.cancel()
                // Only check that the cancelled task ends. It may either return or throw.
                _ = await waiting.result
            },
        ]
    }

    // MARK: Trimming

    private var trimming: [ConformanceCase] {
        [
            logCase(.trimming, "following from a trimmed index reports up to where the log was trimmed", logs: 2) {
                logs in
                let indices = try await propose(1...10, to: logs[0])
                try await logs[0].trim(through: indices[6])
                for try await delivery in logs[1].entries(after: indices[2]) {
                    guard case .compacted(let through) = delivery else {
                        throw ConformanceFailure("trimmed entries were delivered: \(delivery)")
                    }
                    try require(through >= indices[6], "it reported \(through), but \(indices[6]) was trimmed")
                    break
                }
            },
            logCase(.trimming, "a trim keeps the later entries", logs: 2) { logs in
                let indices = try await propose(1...10, to: logs[0])
                try await logs[0].trim(through: indices[6])
                let entries = try await entries(logs[1], after: indices[6], through: indices[9])
                try require(entries.map(\.index), is: Array(indices[7...]), "the indices")
            },
            logCase(.trimming, "a trim at or below an earlier one changes nothing") { logs in
                let indices = try await propose(1...10, to: logs[0])
                for index in [6, 6, 3] { try await logs[0].trim(through: indices[index]) }
                let entries = try await entries(logs[0], after: indices[6], through: indices[9])
                try require(entries.count, is: 3, "entries")
            },
            logCase(.reads, "a barrier does not go back after all entries were trimmed") { logs in
                let last = try await propose(1...5, to: logs[0]).last ?? 0
                try await logs[0].trim(through: last)
                try require(try await logs[0].barrier() >= last, "the barrier went back")
                let next = try await logs[0].propose(Self.bytes("next"), as: Self.id(9))
                try require(
                    try await entries(logs[0], after: last, through: next).map(\.index),
                    is: [next],
                    "the index"
                )
            },
            logCase(.retries, "a repeated proposal whose entry was trimmed is delivered, possibly at another index") {
                logs in
                let first = try await logs[0].propose(Self.bytes("once"), as: Self.id(1))
                let last = try await propose(2...3, to: logs[0]).last ?? 0
                try await logs[0].trim(through: last)
                let again = try await logs[0].propose(Self.bytes("once"), as: Self.id(1))
                guard again != first else { return }
                try require(
                    try await entries(logs[0], after: last, through: again).map(\.index),
                    is: [again],
                    "the index"
                )
            },
        ]
    }
}
