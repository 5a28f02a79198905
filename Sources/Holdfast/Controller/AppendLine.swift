internal import Platform
internal import RegionFailover
internal import ReplayStore

/// Backpressure for appends: calls that hit a limit wait for room in their order of arrival.
///
/// There is one ``WaitList`` for each region's queue, and one for the disk. When entries leave a queue, the calls at
/// the front of its list retry together in an `AppendRound`, so those that fit share one sync. A call that then finds
/// another region's queue full moves to that region's list.
final class AppendLine: Sendable {
    /// Tries the append once; the turn is nil if no earlier call waits.
    typealias Attempt = @Sendable (AppendRound.Turn?) async throws(HoldfastError) -> [AppendReceipt]

    private struct Line: Sendable {
        var list = WaitList()
        /// The versions of this queue and of all queues before the last retry, so that no later change is missed.
        var versions: (queue: UInt64, all: UInt64) = (0, 0)
        /// Waits for a change that may have freed room.
        var watcher: Task<Void, Never>?
    }

    private struct State: Sendable {
        /// The key nil is the disk's line.
        var lines: [RegionID?: Line] = [:]
        var arrivals: UInt64 = 0
    }

    /// A waiting call, and the line that it is in.
    private struct Ticket: Sendable {
        var waiter: WaitList.Waiter
        var region: RegionID?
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
        let (number, blocking) = state.withLock { state -> (UInt64, [RegionID?]) in
            state.arrivals += 1
            guard !state.lines.isEmpty else { return (state.arrivals, []) }
            return (state.arrivals, ([nil] + regions).filter { state.lines[$0]?.list.isBlocking == true })
        }
        let ticket: Ticket
        if let region = blocking.first {
            ticket = join(WaitList.Waiter(number: number, bytes: bytes()), region)
        } else {
            do throws(HoldfastError) {
                return try await attempt(nil)
            } catch {
                guard error.isWantOfRoom else { throw error }
                ticket = join(WaitList.Waiter(number: number, bytes: bytes(), refusal: error), error.region)
            }
        }
        return try await retry(ticket, within: milliseconds, attempt)
    }

    /// Leaves the caller's actor, because the whole round would otherwise wait while that actor is busy.
    @concurrent private func retry(_ ticket: Ticket, within milliseconds: Int64, _ attempt: @escaping Attempt)
        async throws(HoldfastError) -> [AppendReceipt]
    {
        var ticket = ticket
        if ticket.waiter.refusal == nil, let receipts = try await takeTurn(&ticket, attempt) { return receipts }
        let result = await withTaskGroup(of: Result<[AppendReceipt], HoldfastError>?.self) { group in
            group.addTask { [ticket] in await self.retryUntilCancelled(ticket, attempt) }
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
        if case .failure(let error) = result, error.isWantOfRoom {
            guard !Task.isCancelled else { throw Self.cancelled }
            store.countRefusedCall()
        }
        return try result.get()
    }

    /// Takes turns until the call has a result; after a cancellation, that is its latest refusal.
    private func retryUntilCancelled(_ ticket: Ticket, _ attempt: Attempt) async
        -> Result<[AppendReceipt], HoldfastError>
    {
        var ticket = ticket
        while true {
            do throws(HoldfastError) {
                if let receipts = try await takeTurn(&ticket, attempt) { return .success(receipts) }
            } catch {
                return .failure(error.code == .cancelled ? ticket.waiter.refusal ?? error : error)
            }
        }
    }

    /// Waits for the call's turn, and tries it once.
    ///
    /// Returns nil if there was no room. With any other outcome, the call has left its line.
    private func takeTurn(_ ticket: inout Ticket, _ attempt: Attempt) async throws(HoldfastError) -> [AppendReceipt]? {
        let current = ticket
        do throws(HoldfastError) {
            let receipts = try await attempt(try await waitForTurn(current))
            leave(current)
            return receipts
        } catch {
            guard error.isWantOfRoom else {
                leave(current)
                throw error
            }
            ticket.waiter.refusal = error
            if error.region == current.region {
                update(current.region) { $0.endTurn(of: current.waiter.number, refusal: error) }
            } else {
                ticket = join(ticket.waiter, error.region)
                leave(current)
            }
            return nil
        }
    }

    private func waitForTurn(_ ticket: Ticket) async throws(HoldfastError) -> AppendRound.Turn {
        while !Task.isCancelled {
            let version = ticket.waiter.wakeUps.version(of: nil)
            if let turn = state.withLock({ $0.lines[ticket.region]?.list.turns[ticket.waiter.number] }) { return turn }
            await ticket.waiter.wakeUps.wait(for: nil, after: version)
        }
        throw Self.cancelled
    }

    private func join(_ waiter: WaitList.Waiter, _ region: RegionID?) -> Ticket {
        update(region) { $0.insert(waiter) }
        return Ticket(waiter: waiter, region: region)
    }

    private func leave(_ ticket: Ticket) { update(ticket.region) { $0.remove(ticket.waiter.number) }?.release() }

    /// Changes a wait list, and then starts its next round if one is due.
    private func update<Value: Sendable>(_ region: RegionID?, _ change: (inout WaitList) -> Value) -> Value {
        let (value, selected) = state.withLock { state in
            // Take the line out of the dictionary, so that changing it does not copy its list.
            var line = state.lines.removeValue(forKey: region) ?? Line()
            let value = change(&line.list)
            let selected = advance(&line, of: region)
            if line.list.first != nil { state.lines[region] = line }
            return (value, selected)
        }
        for waiter in selected { waiter.wakeUps.wakeAll() }
        return value
    }

    /// Starts a round unless one is running, and returns the calls that are in it.
    private func advance(_ line: inout Line, of region: RegionID?) -> [WaitList.Waiter] {
        guard line.list.turns.isEmpty else { return [] }
        if line.list.isRetryDue {
            line.watcher.take()?.cancel()
            line.versions = (store.signal.version(of: region), store.signal.version(of: nil))
        } else if line.watcher == nil {
            let queue = line.list.first?.refusal?.fullQueue
            let version = queue == nil ? line.versions.all : line.versions.queue
            line.watcher = Task { await watch(queue, after: version, for: region) }
        }
        return line.list.startRound(in: store)
    }

    /// Lets the line of `region` retry once `queue` has changed, or any queue if that is nil.
    private func watch(_ queue: RegionID?, after version: UInt64, for region: RegionID?) async {
        if region == nil {
            await store.signal.wait(for: nil, after: version, atMost: Self.diskPollMilliseconds, by: SystemTime())
        } else {
            await store.signal.wait(for: queue, after: version)
        }
        if !Task.isCancelled { update(region) { $0.isRetryDue = true } }
    }

    private static let cancelled = HoldfastError(
        code: .cancelled,
        message: "The task was cancelled while it waited for space in a queue. None of its writes were queued."
    )
}
