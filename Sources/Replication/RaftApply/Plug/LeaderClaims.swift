/// One member's view of the claims to the leadership, which it reads from the log.
///
/// A claim is a compare-and-set: it names the last claim that its proposer had accepted, and is void if the log has a
/// later one. A member that does not see the log, and a proposal that arrives late, therefore cannot depose a leader.
///
/// Members that began to read at different indices can accept different claims, so two of them can lead. That is safe,
/// because leaders are fenced by their sessions. It ends with the next renewal of the leader with the higher term,
/// which every member accepts.
struct LeaderClaims: Sendable {
    /// Stands for the member that the engine names as its leader, and for an unknown one.
    static let otherProcess: UInt64 = 0

    /// The process of the last valid claim.
    private(set) var process = otherProcess
    /// The log index of that claim; 0 if this member has seen none.
    private(set) var index: UInt64 = 0
    /// The log index of the claim with which that process became the leader; unrelated to the engine's Raft term.
    private(set) var term: UInt64 = 0
    /// When this member learned of the last valid claim, on its monotonic clock.
    private(set) var seenAt: Int64

    /// Another member may already be the leader, so a member begins as if it had just seen a claim.
    init(at now: Int64) { seenAt = now }

    /// Records a claim, unless it is void.
    ///
    /// - Parameters:
    ///   - process: The process that has proposed it.
    ///   - index: Its log index.
    ///   - previous: The index of the claim that it follows; nil if it is unconditional.
    ///   - term: The term that it renews; nil if it begins a new one.
    ///   - now: This member's monotonic clock.
    mutating func add(of process: UInt64, at index: UInt64, after previous: UInt64?, term: UInt64?, now: Int64) {
        guard index > self.index, previous ?? .max >= self.index || term ?? 0 > self.term else { return }
        self.process = process
        self.index = index
        self.term = term ?? index
        seenAt = now
    }

    /// Records that another member leads, or may lead, as of `index`.
    mutating func recordOtherLeader(at index: UInt64, now: Int64) {
        add(of: Self.otherProcess, at: index, after: nil, term: nil, now: now)
    }
}
