internal import HoldfastCore
internal import HoldfastPlatform
internal import Logging
internal import RegionFailover
internal import ReplayFormat
internal import ReplayStore

/// Follows the application's appends from their delivery until they are applied.
///
/// They count against the limits in the meantime. No caller waits for their outcome, so a failure is logged.
final class PendingAppends: Sendable {
    private struct State: Sendable {
        /// The appends that have not been applied, in the order of the log.
        var appends: [(index: UInt64, regions: [RegionID], usage: QueueCapacity.Usage)] = []
        /// The sum of `appends` for each region.
        var usage: [RegionID: QueueCapacity.Usage] = [:]
        /// The append with the highest index, whether or not it has been applied.
        var last: (index: UInt64, checksum: UInt64) = (0, 0)

        mutating func remove(through index: UInt64) {
            let count = appends.firstIndex { $0.index > index } ?? appends.count
            guard count > 0 else { return }
            for append in appends[..<count] {
                for region in append.regions {
                    usage[region]?.entries -= append.usage.entries
                    usage[region]?.bytes -= append.usage.bytes
                }
            }
            appends.removeFirst(count)
            usage = usage.filter { $0.value.entries > 0 }
        }
    }

    private let state = Lock(State())
    private let logger: Logger
    private let failures = LogThrottle()

    init(_ logger: Logger) { self.logger = logger }

    /// Counts an append, unless it is delivered again; throws if its index already has a different one.
    func add(_ append: CommittedAppend, as entry: LogEntry) throws(HoldfastError) {
        let checksum = CommandEnvelope.checksum(of: entry.command)
        let usage = QueueCapacity.Usage(append.writes)
        let isConflict = state.withLock { state in
            guard entry.index > state.last.index else {
                return entry.index == state.last.index && checksum != state.last.checksum
            }
            state.last = (entry.index, checksum)
            state.appends.append((entry.index, append.regions, usage))
            for region in append.regions {
                state.usage[region, default: QueueCapacity.Usage()].entries += usage.entries
                state.usage[region]?.bytes += usage.bytes
            }
            return false
        }
        guard isConflict else { return }
        let error = HoldfastError.invalid(
            field: "index",
            "Other writes were already appended at index \(entry.index), so these were not queued. Pass all writes of "
                + "an entry in one call, and resynchronise their regions."
        )
        logFailure(error.message)
        throw error
    }

    /// The published state of `holder`, and the size of the appends that it does not include yet.
    func usage(beyond holder: ReplicaHolder) -> (ReplicaHolder.Published, [RegionID: QueueCapacity.Usage]) {
        state.withLock { state in
            // Reading it under this lock counts each append exactly once.
            let published = holder.published
            state.remove(through: published.applied.lastCommandIndex)
            return (published, state.usage)
        }
    }

    /// Removes the applied appends from the pending ones, and logs the writes that could not be queued.
    func removeApplied(_ published: ReplicaHolder.Published, after before: ReplicaHolder.Published) {
        state.withLock { $0.remove(through: published.applied.lastCommandIndex) }
        guard published.unqueued != before.unqueued else { return }
        let new = published.unqueued.filter { !before.unqueued.contains($0) }
        if !new.isEmpty { logFailure(new.map(\.description).joined(separator: "; ")) }
    }

    /// Forgets all appends, because a snapshot has replaced the state.
    func reset() { state.withLock { $0 = State() } }

    private func logFailure(_ cause: String) {
        guard let unlogged = failures.admit() else { return }
        logger.error(
            "Committed writes could not be queued",
            metadata: ["holdfast.error": "\(cause)", "holdfast.unlogged": "\(unlogged)"]
        )
    }
}
