import HoldfastPlatform
import HoldfastTesting
import RaftApply
import ReplayStore

/// The mistakes that the connection to a log can have, each with the rule that it breaks.
enum LogDefect: String, CaseIterable, Sendable {
    /// Some entries are not delivered.
    case losesEntries
    /// A repeated proposal returns an index at which there is no entry.
    case repeatedProposalHasNoEntry
    /// A part of a command counts as a repetition of the part before it.
    case oneEntryForAllParts
    /// A read does not wait for the entries of other members.
    case barrierOfThisMember
    /// The barrier is the engine's last index, at which no command may come.
    case barrierOfTheEngine
    /// The last index counts only what this connection has delivered.
    case identityOfThisMember
    /// Only entries that are new since the connection was made are delivered.
    case deliversOnlyNewEntries
    /// Deleted entries are left out without a word.
    case trimmedInSilence
    /// The last published snapshot replaces a newer one.
    case olderSnapshotWins
    /// Every member leads at once.
    case everyMemberLeads
    /// A proposal of an earlier leader is accepted.
    case oldLeadersAreHeard
    /// A new leader of the engine has forgotten the last entries.
    case newLeaderForgets

    var rule: ConformanceRule {
        switch self {
        case .losesEntries: .entries
        case .repeatedProposalHasNoEntry: .retries
        case .oneEntryForAllParts: .parts
        case .barrierOfThisMember: .reads
        case .barrierOfTheEngine, .deliversOnlyNewEntries: .restarts
        case .identityOfThisMember: .identity
        case .trimmedInSilence: .trimming
        case .olderSnapshotWins: .snapshots
        case .everyMemberLeads, .oldLeadersAreHeard: .leadership
        case .newLeaderForgets: .outages
        }
    }
}

/// A connection to a log in memory that has one mistake; without one, it appends repeated proposals again.
final class DefectiveLog: ReplicatedLog {
    private let log: MemoryLog
    private let defect: LogDefect?
    private let start: UInt64
    private let delivered = Lock<UInt64>(0)
    private let published = Lock<SnapshotManifest?>(nil)

    init(_ log: MemoryLog, _ defect: LogDefect?) {
        (self.log, self.defect) = (log, defect)
        start = log.entries.last?.index ?? 0
    }

    static func cluster(_ defect: LogDefect?) -> ReplicatedLogConformance.Cluster {
        let log = MemoryLog(cluster: [6])
        return ReplicatedLogConformance.Cluster(
            connect: { DefectiveLog(log.connect(), defect) },
            changeLeader: {
                log.endLeadership()
                guard defect == .newLeaderForgets, let last = log.entries.last else { return }
                log.goBack(to: last.index - 1)
            }
        )
    }

    func identity() async throws(HoldfastError) -> LogIdentity {
        var identity = try await log.identity()
        if defect == .identityOfThisMember { identity.lastIndex = delivered.withLock { $0 } }
        return identity
    }

    func propose(_ command: [UInt8], as id: ProposalID, while leadership: Leadership?) async throws(HoldfastError)
        -> UInt64
    {
        var id = id
        if defect == .oneEntryForAllParts { id.part = 0 }
        // An identity that the log has not seen.
        if defect == nil { id.session.nonce = .random(in: 1...(.max)) }
        let before = log.entries.last?.index ?? 0
        let index = try await log.propose(command, as: id, while: defect == .oldLeadersAreHeard ? nil : leadership)
        return defect == .repeatedProposalHasNoEntry && index <= before ? before + 1000 : index
    }

    func entries(after index: UInt64) -> any AsyncSequence<LogDelivery, any Error> {
        let first = defect == .deliversOnlyNewEntries ? max(index, start) : index
        let trimmed = log.trimmedThrough
        let begin = defect == .trimmedInSilence ? max(first, trimmed) : first
        return AsyncThrowingStream { continuation in
            let task = Task {
                do {
                    for try await delivery in self.log.entries(after: begin) {
                        if case .entries(let entries) = delivery {
                            self.delivered.withLock { $0 = max($0, entries.last?.index ?? 0) }
                            let kept = self.defect == .losesEntries ? entries.filter { $0.index % 5 != 0 } : entries
                            if !kept.isEmpty { continuation.yield(.entries(kept)) }
                        } else {
                            continuation.yield(delivery)
                        }
                    }
                    continuation.finish()
                } catch {
                    continuation.finish(throwing: error)
                }
            }
            continuation.onTermination = { _ in task.cancel() }
        }
    }

    func barrier() async throws(HoldfastError) -> UInt64 {
        switch defect {
        case .barrierOfThisMember: delivered.withLock { $0 }
        case .barrierOfTheEngine: try await log.barrier() + 1
        default: try await log.barrier()
        }
    }

    func publish(_ snapshot: SnapshotManifest) async throws(HoldfastError) {
        published.withLock { $0 = snapshot }
        try await log.publish(snapshot)
    }

    func newestSnapshot() async throws(HoldfastError) -> SnapshotManifest? {
        let last = published.withLock { $0 }
        return defect == .olderSnapshotWins ? last : try await log.newestSnapshot()
    }

    func lead(
        as member: String,
        _ body: nonisolated(nonsending) @escaping @Sendable (Leadership) async throws -> Void
    ) async throws {
        guard defect == .everyMemberLeads else { return try await log.lead(as: member, body) }
        try await body(Leadership(member: member, token: []))
    }

    func trim(through index: UInt64) async throws(HoldfastError) { try await log.trim(through: index) }
    func report(_ member: MemberReport) async throws(HoldfastError) { try await log.report(member) }
    func members() async throws(HoldfastError) -> [MemberReport] { try await log.members() }
    func forget(member: String) async throws(HoldfastError) { try await log.forget(member: member) }
    func close() async { await log.close() }
}
