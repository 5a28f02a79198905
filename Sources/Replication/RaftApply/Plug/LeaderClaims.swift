/// One member's view of the claims to the leadership, which it reads from the log.
///
/// A claim is a compare-and-set: it names the last claim that its proposer had seen, and is void if the log has a later
/// one. A member that does not see the log, and a proposal that arrives late, therefore cannot depose a leader.
///
/// Members that began to read at different indices can disagree until the leader's next renewal. That is safe, because
/// leaders are fenced by their sessions.
struct LeaderClaims: Sendable {
    /// Stands for the member that the engine names as its leader, and for an unknown one.
    static let otherProcess: UInt64 = 0

    /// The process of the last valid claim.
    private(set) var process = otherProcess
    /// The log index of that claim; 0 if this member has seen none.
    private(set) var index: UInt64 = 0
    /// When this member learned of that claim, on its monotonic clock.
    private(set) var seenAt: Int64

    /// Another member may already be the leader, so a member begins as if it had just seen a claim.
    init(at now: Int64) { seenAt = now }

    /// Records the claim at `index`; `previous` is the index of the claim that it follows, or nil if it is
    /// unconditional.
    mutating func add(of process: UInt64, at index: UInt64, after previous: UInt64?, now: Int64) {
        guard index > self.index, previous ?? .max >= self.index else { return }
        self.process = process
        self.index = index
        seenAt = now
    }
}
