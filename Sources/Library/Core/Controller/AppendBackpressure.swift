internal import HoldfastPlatform
internal import RegionFailover
internal import ReplayStore

/// Backpressure for appends: calls that hit a limit wait for room in their order of arrival.
///
/// There is one ``WaitList`` for each region's queue, and one for the disk. When entries leave a queue, the calls at
/// the front of its list retry together in an `AppendRound`, so those that fit share one sync. A call that then finds
/// another region's queue full moves to that region's list, together with the later calls that need that queue too.
final class AppendBackpressure: Sendable {
    /// Tries the append once; the turn is nil if no earlier call waits.
    typealias Attempt = @Sendable (AppendRound.Turn?) async throws(HoldfastError) -> [AppendReceipt]

    private typealias Waiter = WaitList.Waiter

    private struct WatchedList: Sendable {
        var list: WaitList
        /// The versions of this queue and of all queues before the last retry, so that no later change is missed.
        var versions: (queue: UInt64, all: UInt64) = (0, 0)
        /// Waits for a change that may have freed room.
        var watcher: Task<Void, Never>?
    }

    private struct State: Sendable {
        /// The key nil is the disk's list.
        var lists: [RegionID?: WatchedList] = [:]
        var arrivalCount: UInt64 = 0

        /// The key of the list that a waiting call is in.
        func region(of waiter: Waiter) -> RegionID? { lists.first { $0.value.list[waiter.number] != nil }?.key }
    }

    /// How often a full disk is tried again, because nothing signals that another program has freed space.
    private static let diskPollMilliseconds: Int64 = 250

    private let store: ReplayStore
    private let time: any TimeSource
    private let state = Lock(State())

    init(store: ReplayStore, time: any TimeSource) {
        self.store = store
        self.time = time
    }

    /// Repeats `attempt` whenever room is freed, until it succeeds, fails for another reason, or times out.
    ///
    /// The timeout begins with the first refusal, and throws the latest one. `bytes` is the size of the writes.
    func append(
        to regions: [RegionID],
        bytes: @autoclosure () -> Int,
        within milliseconds: Int64,
        _ attempt: @escaping Attempt
    ) async throws(HoldfastError) -> [AppendReceipt] {
        let (number, queued) = state.withLock { state -> (UInt64, Waiter?) in
            state.arrivalCount += 1
            guard !state.lists.isEmpty,
                let region = ([nil] + regions).first(where: { state.lists[$0]?.list.isBlocking == true })
            else { return (state.arrivalCount, nil) }
            let waiter = Waiter(number: state.arrivalCount, regions: regions, bytes: bytes())
            update(region, in: &state) { $0.insert(waiter) }
            return (waiter.number, waiter)
        }
        if let queued { return try await retry(queued, within: milliseconds, attempt) }
        do throws(HoldfastError) {
            return try await attempt(nil)
        } catch {
            guard error.isTemporarilyFull else { throw error }
            let waiter = Waiter(number: number, regions: regions, bytes: bytes(), refusal: error)
            state.withLock { update(error.region, in: &$0) { $0.insert(waiter) } }
            return try await retry(waiter, within: milliseconds, attempt)
        }
    }

    /// Leaves the caller's actor, because the whole round would otherwise wait while that actor is busy.
    @concurrent private func retry(_ waiter: Waiter, within milliseconds: Int64, _ attempt: @escaping Attempt)
        async throws(HoldfastError) -> [AppendReceipt]
    {
        if waiter.refusal == nil, let receipts = try await attemptInTurn(waiter, attempt) { return receipts }
        let result = await withTaskGroup(of: Result<[AppendReceipt], HoldfastError>?.self) { group in
            group.addTask { await self.retryUntilCancelled(waiter, attempt) }
            group.addTask {
                try? await self.time.sleep(milliseconds: milliseconds)
                return nil
            }
            let first = await group.next() ?? nil
            group.cancelAll()
            if let first { return first }
            // The timeout has expired, but the last attempt may still succeed, so wait for its result.
            return await group.next().flatMap { $0 } ?? .failure(Self.cancelled)
        }
        if case .failure(let error) = result, error.isTemporarilyFull {
            guard !Task.isCancelled else { throw Self.cancelled }
            store.countRefusedCall()
        }
        return try result.get()
    }

    /// Takes turns until the call has a result; after a cancellation, that is its latest refusal.
    private func retryUntilCancelled(_ waiter: Waiter, _ attempt: Attempt) async
        -> Result<[AppendReceipt], HoldfastError>
    {
        while true {
            do throws(HoldfastError) {
                if let receipts = try await attemptInTurn(waiter, attempt) { return .success(receipts) }
            } catch {
                return .failure(error)
            }
        }
    }

    /// Waits for the call's turn, and tries it once.
    ///
    /// Returns nil if there was no room. After a success or an error, the call no longer waits in any list.
    private func attemptInTurn(_ waiter: Waiter, _ attempt: Attempt) async throws(HoldfastError) -> [AppendReceipt]? {
        do throws(HoldfastError) {
            let receipts = try await attempt(try await waitForTurn(waiter))
            removeWaiter(waiter)
            return receipts
        } catch {
            guard error.isTemporarilyFull else {
                let refusal = removeWaiter(waiter)
                throw error.code == .cancelled ? refusal ?? error : error
            }
            state.withLock { state in
                let region = state.region(of: waiter)
                update(region, in: &state) { $0.endTurn(of: waiter.number, refusal: error) }
            }
            return nil
        }
    }

    private func waitForTurn(_ waiter: Waiter) async throws(HoldfastError) -> AppendRound.Turn {
        while !Task.isCancelled {
            let version = waiter.wakeUps.version(of: nil)
            let turn = state.withLock { $0.lists[$0.region(of: waiter)]?.list.turns[waiter.number] }
            if let turn { return turn }
            await waiter.wakeUps.wait(for: nil, after: version)
        }
        throw Self.cancelled
    }

    /// Removes a call from its list, and returns its latest refusal.
    @discardableResult private func removeWaiter(_ waiter: Waiter) -> HoldfastError? {
        let (refusal, turn) = state.withLock { state in
            update(state.region(of: waiter), in: &state) { ($0[waiter.number]?.refusal, $0.remove(waiter.number)) }
        }
        turn?.release()
        return refusal
    }

    /// Changes a wait list, and then starts its next round if one is due.
    private func update<Value>(_ region: RegionID?, in state: inout State, _ change: (inout WaitList) -> Value) -> Value
    {
        // Take the list out of the dictionary, so that changing it does not copy it.
        var watched = state.lists.removeValue(forKey: region) ?? WatchedList(list: WaitList(region: region))
        let value = change(&watched.list)
        let transfers = watched.list.removeWaitersForOtherLists()
        // Waking under the lock cannot deadlock, because no cancellation handler takes it.
        for waiter in startRoundIfDue(&watched, of: region) { waiter.wakeUps.wakeAll() }
        if watched.list.first != nil { state.lists[region] = watched }
        for (target, waiters) in transfers {
            update(target, in: &state) { list in for waiter in waiters { list.insert(waiter) } }
        }
        return value
    }

    /// Starts a round unless one is running, and returns the calls that are in it.
    private func startRoundIfDue(_ watched: inout WatchedList, of region: RegionID?) -> [Waiter] {
        guard watched.list.turns.isEmpty else { return [] }
        if watched.list.isRetryDue {
            watched.watcher.take()?.cancel()
            watched.versions = (store.signal.version(of: region), store.signal.version(of: nil))
        } else if watched.watcher == nil {
            let queue = watched.list.first?.refusal?.fullQueue
            let version = queue == nil ? watched.versions.all : watched.versions.queue
            watched.watcher = Task { await waitForCapacity(queue, after: version, for: region) }
        }
        return watched.list.startRound(in: store)
    }

    /// Lets the list of `region` retry once `queue` has changed, or any queue if that is nil.
    private func waitForCapacity(_ queue: RegionID?, after version: UInt64, for region: RegionID?) async {
        if region == nil {
            await store.signal.wait(for: nil, after: version, atMost: Self.diskPollMilliseconds, by: SystemTime())
        } else {
            await store.signal.wait(for: queue, after: version)
        }
        if !Task.isCancelled { state.withLock { update(region, in: &$0) { $0.isRetryDue = true } } }
    }

    private static let cancelled = HoldfastError(
        code: .cancelled,
        message: "The task was cancelled while it waited for space in a queue. None of its writes were queued."
    )
}
