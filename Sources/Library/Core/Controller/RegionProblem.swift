package import RegionFailover
package import ReplayStore

/// A condition of a region that needs an operator's attention.
///
/// The conditions are defined only here. ``Health``, `holdfast doctor`, and the node's status and metrics add their own
/// wording and advice.
package enum RegionProblem: String, CaseIterable, Sendable {
    /// Writes are missing, so a replay alone cannot bring the region up to date.
    case needsResync
    case deadLetters
    case paused
    /// The queue has reached 80 % of a limit.
    case nearLimit
    /// The region is suspect or has failed.
    case silent
    case awaitsReadmission
    /// Writes are queued for the region, and the last attempt to send them has failed.
    case sendsFail
    /// Writes are queued, and the node has no URL for the region.
    case noAddress
    /// The rows of the region's database differ from those of another region.
    case rowsDiffer
    /// The primary sends heartbeats, but confirms no writes.
    case primaryBlocked

    /// The default timeout of a request: clients see errors once the primary has been blocked for this long.
    fileprivate static let blockedMillisecondsMin: Int64 = 10_000
}

extension Health.Region {
    package init(_ status: RegionStatus, _ queue: QueueStatistics, now: Timestamp) {
        self.init(queue.region, status.role, status.state, entries: queue.entries)
        (oldestMilliseconds, deadLetters, limitUse) = (
            queue.oldestMilliseconds(at: now), queue.dead, queue.limitUse(at: now)
        )
        (needsResync, isPaused, pauseReason) = (queue.needsResync, queue.isPaused, queue.pauseReason)
        // The store persists how often the first entry was rejected, so even a process that does not run the replay can
        // see that sends are failing.
        isFailing = queue.attempts > 0
    }

    package init(_ region: RegionID, _ role: RegionRole, _ state: RegionState, entries: UInt64) {
        self.init(
            region: region,
            role: role,
            state: state,
            entries: entries,
            oldestMilliseconds: 0,
            deadLetters: 0,
            needsResync: false,
            isPaused: false,
            pauseReason: ""
        )
    }

    package var problems: [RegionProblem] {
        let isWaiting = entries > 0 && !isPaused
        return RegionProblem.allCases.filter { problem in
            switch problem {
            case .needsResync: needsResync
            case .deadLetters: deadLetters > 0
            case .paused: isPaused
            case .nearLimit: limitUse ?? 0 >= 0.8
            case .silent: state == .failed || state == .suspect
            case .awaitsReadmission: role.awaitsReadmission(state)
            case .sendsFail: isWaiting && isFailing && !lacksAddress
            case .noAddress: isWaiting && lacksAddress
            case .rowsDiffer: rowDifference != nil
            case .primaryBlocked:
                role.isActingPrimary && blockedMilliseconds ?? 0 >= RegionProblem.blockedMillisecondsMin
            }
        }
    }
}
