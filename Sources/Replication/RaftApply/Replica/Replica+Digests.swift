internal import HoldfastCore
internal import HoldfastPlatform
private import Logging
internal import ReplayStore

// The comparison of the members' states. A command makes all members store a digest at the same entry, their reports
// carry it, and a member stops unless its digest can have a majority.

/// Decides when a member asks for a comparison.
struct DigestSchedule {
    /// What can make a member's state wrong, or a wrong state harmful, without any entry in the log.
    struct Situation: Equatable {
        /// The current store, which an installed snapshot replaces.
        var storeName: String
        /// The number of elections that this member has won.
        var leaderships: Int
    }

    /// How long after a change of the state the leader requests a digest.
    private static let leaderDelayMilliseconds: Int64 = 40_000
    /// The same for a follower, which must request one too in case the leader has missed the change.
    private static let followerDelayMilliseconds: Int64 = 50_000

    /// The situation at the last comparison that this member asked for; nil after a restart.
    var compared: Situation?
    private var lastDigestIndex: UInt64 = 0
    /// When this member first saw a change after its last digest.
    private var changedAt: Int64?

    mutating func isDue(_ state: ReplicaHolder.Published, in situation: Situation, isLeading: Bool, now: Int64) -> Bool
    {
        if state.lastDigestIndex != lastDigestIndex || !state.hasChangedSinceDigest { changedAt = nil }
        lastDigestIndex = state.lastDigestIndex
        if state.hasChangedSinceDigest { changedAt = changedAt ?? now }
        // There is nothing to compare before the deployment exists.
        guard state.machine != nil else {
            compared = situation
            return false
        }
        let delay = isLeading ? Self.leaderDelayMilliseconds : Self.followerDelayMilliseconds
        return situation != compared || now - (changedAt ?? now) >= delay
            || isLeading && state.applied.index >= lastDigestIndex + ReplicationLimits.digestInterval
    }
}

extension Replica {
    /// Makes all members store a digest whenever the schedule says so, until the task is cancelled.
    func requestDigests() async {
        let session = ReplicaSession(self)
        var schedule = DigestSchedule()
        repeat {
            let (leading, leaderships) = duties.withLock { ($0.session, $0.leaderships) }
            let situation = DigestSchedule.Situation(storeName: stateMachine.storeName, leaderships: leaderships)
            let (state, now) = (stateMachine.holder.published, clock.steadyMilliseconds)
            // A replica must not write to a log before it has verified that the log is its own.
            guard schedule.isDue(state, in: situation, isLeading: leading != nil, now: now), isUpToDate else {
                continue
            }
            do throws(HoldfastError) {
                _ = try await (leading ?? session).checkDigest()
                schedule.compared = situation
            } catch {
                // The comparison stays due, so the next round tries again.
                options.logger.debug("Could not request a digest", metadata: ["holdfast.error": "\(error)"])
            }
        } while (try? await clock.source.coarse.sleep(milliseconds: options.maintenanceMilliseconds)) != nil
    }

    /// Whether the cluster may have more than the `count` members whose reports have arrived within `milliseconds`.
    ///
    /// A plug learns of the others only from their reports, and forgets them at a restart. Clusters usually have an odd
    /// size, so an even count then suggests a member that is still down. It gets as much time to return as it would get
    /// from a plug that had kept running.
    func mayLackMembers(knowing count: Int, after milliseconds: Int64, isRestart: Bool) -> Bool {
        guard case .callbacks = source else { return false }
        let expectsAnother = isRestart && count.isMultiple(of: 2)
        return milliseconds < (expectsAnother ? PluggedEngine.memberExpiryMilliseconds : options.reportMillisecondsMax)
    }

    /// Compares the members' state digests, and throws `digestMismatch` if a majority cannot agree with this replica.
    ///
    /// Each member votes with the digest in its last report; it has no vote on a digest that was stored at another
    /// index. `mayLackMembers` says that further members may report soon, and could then form a majority.
    func compareDigests(_ own: [UInt64: String], _ members: [MemberReport], mayLackMembers: Bool) throws(HoldfastError)
    {
        for (index, digest) in own.sorted(by: { $0.key > $1.key }) {
            let votes = members.filter { $0.digestIndex == index && $0.member != options.name }.map(\.digest) + [digest]
            guard votes.count > 1, Set(votes).count > 1 else { continue }
            let most = members.count / 2 + 1
            let own = votes.count { $0 == digest }
            guard own < most else { continue }
            if Set(votes).contains(where: { vote in votes.count { $0 == vote } >= most }) {
                throw minorityError(at: index, digest)
            }
            // Do not stop yet if the members that have not reported a digest for this index could still give this
            // replica's digest a majority.
            let open = members.count - votes.count
            if own + open < most, !mayLackMembers { throw noMajorityError(at: index, among: votes) }
        }
    }

    private func minorityError(at index: UInt64, _ digest: String) -> HoldfastError {
        let remedy =
            if case .callbacks = source {
                "needs another member's snapshot. \(HoldfastError.wipeAdvice) If it has delivered queues since it "
                    + "diverged, resynchronise those regions."
            } else {
                "will fetch a snapshot from another member when it is restarted."
            }
        return HoldfastError(
            code: .digestMismatch,
            message: "At index \(index), this replica's state, \(digest), differs from the majority's. It has "
                + "stopped, and \(remedy)"
        )
    }

    private func noMajorityError(at index: UInt64, among digests: [String]) -> HoldfastError {
        let remedy =
            if case .callbacks = source {
                "Check that the application makes the same calls on every member, and repeats them after a restart. "
                    + "Stop all members, compare their stores with 'holdfast diff', choose the best one, and delete "
                    + "the file \(ReplicaDirectory.divergedMarker) in its plug's directory. "
                    + HoldfastError.continueAloneAdvice
            } else {
                "Compare the stores with 'holdfast diff', and start a new cluster from the best one with "
                    + "'holdfast-node restore'."
            }
        var error = HoldfastError(
            code: .digestMismatch,
            message: "At index \(index) no state has a majority: \(Set(digests).sorted().joined(separator: ", ")). All "
                + "replicas stop, and keep their stores. \(remedy)"
        )
        error.field = HoldfastError.majorityField
        return error
    }
}
