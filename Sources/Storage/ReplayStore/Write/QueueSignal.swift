internal import HoldfastPlatform
package import RegionFailover

/// Wakes tasks that wait for a queue to change.
package final class QueueSignal: Sendable {
    private struct Waiter: Sendable {
        var region: RegionID?
        var continuation: CheckedContinuation<Void, Never>
    }

    private struct State: Sendable {
        /// One change counter for each queue.
        private var versions: [UInt64] = []
        /// The index in `versions` of each region's queue.
        private var places: [RegionID: Int] = [:]
        /// The total number of changes to all queues.
        var changes: UInt64 = 0
        /// The number of calls to `wakeAll()`, which is added to every version so that each call counts as a change.
        var wakes: UInt64 = 0
        var waiters: [UInt64: Waiter] = [:]
        var nextWaiter: UInt64 = 0
        /// Waiters that were cancelled before they were added to `waiters`.
        var cancelled: Set<UInt64> = []
        var isEnded = false

        func version(of region: RegionID?) -> UInt64 {
            (region.map { places[$0].map { versions[$0] } ?? 0 } ?? changes) &+ wakes
        }

        /// Increments the version of a queue.
        ///
        /// `known` is the queue's index in `versions`, or nil if the caller does not know it yet.
        ///
        /// - Returns: That index, which the caller can pass next time to save a dictionary lookup.
        @discardableResult
        mutating func incrementVersion(of region: RegionID, at known: Int? = nil) -> Int {
            let place = known ?? places[region] ?? versions.count
            if place == versions.count {
                places[region] = place
                versions.append(0)
            }
            versions[place] += 1
            changes += 1
            return place
        }
    }

    private let state = Lock(State())

    package init() {}

    /// Whether the store is closed or poisoned, in which case waits return at once.
    package var isEnded: Bool { state.withLock { $0.isEnded } }

    /// Returns a counter that increases whenever the region's queue changes, or any queue if `region` is nil.
    ///
    /// To avoid a lost wake-up, get the version before reading the queue and pass it to ``wait(for:after:)``.
    package func version(of region: RegionID?) -> UInt64 { state.withLock { $0.version(of: region) } }

    /// Wakes the tasks that wait for one of these queues, once the changes of a transaction are durable.
    func notifyChanged(_ queues: [QueueState]) {
        let woken = state.withLock { state -> [CheckedContinuation<Void, Never>] in
            let changesBefore = state.changes
            for queue in queues where queue.isDirty {
                queue.signalIndex = state.incrementVersion(of: queue.region, at: queue.signalIndex)
            }
            guard !state.waiters.isEmpty, state.changes != changesBefore else { return [] }
            let regions = queues.filter(\.isDirty).map(\.region)
            let numbers = state.waiters.filter { $0.value.region.map(regions.contains) ?? true }.keys
            return numbers.compactMap { state.waiters.removeValue(forKey: $0)?.continuation }
        }
        for continuation in woken { continuation.resume() }
    }

    /// Wakes the tasks that wait for this region's queue or for any queue, so that they recheck their conditions.
    package func wake(_ region: RegionID) {
        let woken = state.withLock { state -> [CheckedContinuation<Void, Never>] in
            state.incrementVersion(of: region)
            let numbers = state.waiters.filter { $0.value.region.map { $0 == region } ?? true }.keys
            return numbers.compactMap { state.waiters.removeValue(forKey: $0)?.continuation }
        }
        for continuation in woken { continuation.resume() }
    }

    /// Wakes all waiting tasks, so that they recheck their conditions.
    package func wakeAll() { wakeAll { $0.wakes += 1 } }

    /// Wakes all tasks; later waits return at once.
    package func end() { wakeAll { $0.isEnded = true } }

    private func wakeAll(after change: (inout State) -> Void) {
        let woken = state.withLock { state -> [CheckedContinuation<Void, Never>] in
            change(&state)
            defer { state.waiters = [:] }
            return state.waiters.values.map(\.continuation)
        }
        for continuation in woken { continuation.resume() }
    }

    /// Returns once the queue has changed since `version`, the task is cancelled, or the store is closed or poisoned.
    package func wait(for region: RegionID?, after version: UInt64) async {
        let number = state.withLock { state -> UInt64 in
            state.nextWaiter += 1
            return state.nextWaiter
        }
        await withTaskCancellationHandler {
            await withCheckedContinuation { continuation in
                let isLate = state.withLock { state -> Bool in
                    let isCancelled = state.cancelled.remove(number) != nil
                    if isCancelled || state.isEnded || state.version(of: region) != version { return true }
                    state.waiters[number] = Waiter(region: region, continuation: continuation)
                    return false
                }
                if isLate { continuation.resume() }
            }
        } onCancel: {
            let waiter = state.withLock { state -> Waiter? in
                if let waiter = state.waiters.removeValue(forKey: number) { return waiter }
                state.cancelled.insert(number)
                return nil
            }
            waiter?.continuation.resume()
        }
        state.withLock { _ = $0.cancelled.remove(number) }
    }
}
