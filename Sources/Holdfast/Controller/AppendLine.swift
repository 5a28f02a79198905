internal import Platform
internal import RegionFailover
internal import ReplayStore

/// Backpressure for appends: calls that hit a limit wait for space in FIFO order.
///
/// There is one wait list ("line") for each region's queue, and one for the store as a whole. When entries leave a
/// queue, only the call at the head of a line retries, which avoids a thundering herd and keeps the order. If that call
/// then finds another region's queue full, it moves to the end of that region's line.
final class AppendLine: Sendable {
    private struct Place: Sendable {
        var number: UInt64
        var turn: CheckedContinuation<Void, Never>?
    }

    private struct State: Sendable {
        var lines: [RegionID?: [Place]] = [:]
        /// For each wait list, the `full` error of the append that joined it last; the key nil is the store's list.
        var refusals: [RegionID?: HoldfastError] = [:]
        var next: UInt64 = 0
    }

    /// Identifies a waiting append: its serial number, and the region in whose wait list it is (nil for the store's).
    private struct Ticket: Sendable {
        var number: UInt64
        var region: RegionID?
        /// Whether the wait list was empty when the append joined it.
        var isFirst: Bool
    }

    private let state = Lock(State())

    /// The `full` error of the appends that are waiting for space in the store or in the queue of one of `regions`; nil
    /// if no append is waiting there.
    func refusal(of regions: [RegionID]) -> HoldfastError? {
        state.withLock { state in
            guard !state.lines.isEmpty else { return nil }
            return state.refusals[nil] ?? regions.compactMap { state.refusals[$0] }.first
        }
    }

    /// Adds an append to the wait list of the region that `refusal` names, or to that of the store if it names none.
    private func join(_ refusal: HoldfastError) -> Ticket {
        state.withLock { state in
            state.next += 1
            let line = state.lines[refusal.region, default: []]
            state.lines[refusal.region] = line + [Place(number: state.next)]
            state.refusals[refusal.region] = refusal
            return Ticket(number: state.next, region: refusal.region, isFirst: line.isEmpty)
        }
    }

    /// Waits until the append with this ticket is the first in its wait list, or the task is cancelled.
    private func turn(_ ticket: Ticket) async {
        let (number, region) = (ticket.number, ticket.region)
        await withTaskCancellationHandler {
            await withCheckedContinuation { continuation in
                let isNow = state.withLock { state -> Bool in
                    guard !Task.isCancelled, state.lines[region]?.first?.number != number,
                        let index = state.lines[region]?.firstIndex(where: { $0.number == number })
                    else { return true }
                    state.lines[region]?[index].turn = continuation
                    return false
                }
                if isNow { continuation.resume() }
            }
        } onCancel: {
            let turn = state.withLock { state -> CheckedContinuation<Void, Never>? in
                guard let index = state.lines[region]?.firstIndex(where: { $0.number == number }) else { return nil }
                return state.lines[region]?[index].turn.take()
            }
            turn?.resume()
        }
    }

    private func leave(_ ticket: Ticket) {
        let (number, region) = (ticket.number, ticket.region)
        let next = state.withLock { state -> CheckedContinuation<Void, Never>? in
            state.lines[region]?.removeAll { $0.number == number }
            guard state.lines[region]?.isEmpty == false else {
                state.lines[region] = nil
                state.refusals[region] = nil
                return nil
            }
            return state.lines[region]?[0].turn.take()
        }
        next?.resume()
    }

    /// Retries `append` whenever space is freed, until it succeeds, fails for another reason, or times out.
    ///
    /// `full` is the error that made this append wait: its own, or that of the appends already waiting. On a timeout,
    /// the latest such error is thrown. `regions` are the regions to which it appends.
    func retry<Value: Sendable>(
        after full: HoldfastError,
        of regions: [RegionID],
        within milliseconds: Int64,
        _ time: any TimeSource,
        _ signal: QueueSignal,
        _ append: @escaping @Sendable () async throws(HoldfastError) -> Value
    ) async throws(HoldfastError) -> Value {
        let last = Lock(full)
        let ticket = join(full)
        let result = await withTaskGroup(of: Result<Value, HoldfastError>?.self) { group in
            group.addTask { await self.retry(ticket, last, regions, signal, append) }
            group.addTask {
                // This task is the timeout. If the retrying task ends first, this sleep is cancelled and its result is
                // ignored.
                try? await time.sleep(milliseconds: milliseconds)
                return nil
            }
            let first = await group.next() ?? nil
            group.cancelAll()
            if let first { return first }
            // The timeout has expired, but the retrying task may have succeeded at the last moment, so wait for its
            // result.
            let second = await group.next() ?? nil
            return second ?? .failure(last.withLock { $0 })
        }
        // Only `cancelled` and `full` need translating: return a success, and throw any other error unchanged.
        guard case .failure(let error) = result, error.code == .cancelled || error.code == .full else {
            return try result.get()
        }
        guard !Task.isCancelled else {
            throw HoldfastError(
                code: .cancelled,
                message: "The task was cancelled while it waited for space in a queue. None of its writes were queued."
            )
        }
        // A timeout cancels the running attempt. Report that as a full queue, not as a cancellation.
        throw error.code == .full ? error : last.withLock { $0 }
    }

    /// Repeats `append`, waiting before each retry in the list of the queue that was full; nil if the task is
    /// cancelled.
    private func retry<Value: Sendable>(
        _ first: Ticket,
        _ last: Lock<HoldfastError>,
        _ regions: [RegionID],
        _ signal: QueueSignal,
        _ append: @Sendable () async throws(HoldfastError) -> Value
    ) async -> Result<Value, HoldfastError>? {
        var ticket = first
        defer { leave(ticket) }
        await turn(ticket)
        while !Task.isCancelled {
            let version = signal.version(of: nil)
            let versions = regions.map { signal.version(of: $0) }
            let refusal: HoldfastError
            do throws(HoldfastError) {
                return .success(try await append())
            } catch {
                guard error.isWantOfRoom else { return .failure(error) }
                refusal = error
            }
            last.withLock { $0 = refusal }
            guard !signal.isEnded else { return .failure(refusal) }
            if refusal.region != ticket.region {
                // A different queue is full now. Leave the old wait list, so that its next append can retry, and join
                // the list of the full queue.
                leave(ticket)
                ticket = join(refusal)
                if !ticket.isFirst {
                    await turn(ticket)
                    continue
                }
            }
            // If one queue's own limit was reached, wait for that queue to change. If a limit on all queues together
            // was reached, any queue can free space, so wait for a change in any of them.
            if !refusal.isOfTotal, let index = regions.firstIndex(where: { $0 == refusal.region }) {
                await signal.wait(for: regions[index], after: versions[index])
            } else {
                await signal.wait(for: nil, after: version)
            }
        }
        return nil
    }
}

extension HoldfastError {
    /// Whether the limit that was reached is a total limit, which applies to all queues together.
    fileprivate var isOfTotal: Bool { field?.hasPrefix("total.") == true }
}
