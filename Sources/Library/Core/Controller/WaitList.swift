internal import RegionFailover
internal import ReplayStore

/// The appends that wait for room in one queue or on the disk, and the rule that selects those that try next.
///
/// Only a transaction can tell how many appends fit. Trying all of them whenever an entry leaves would cost time in
/// proportion to the list, so a round takes a window from its front. As in TCP's slow start, the window grows while
/// everything fits, so that the list empties at any rate of arrivals that group commit can sustain.
struct WaitList: Sendable {
    /// An append in the list.
    struct Waiter: Sendable {
        /// The serial number of its arrival.
        let number: UInt64
        let regions: [RegionID]
        /// The uncompressed size of its writes.
        let bytes: Int
        /// Signalled when it gets a turn.
        let wakeUps = QueueSignal()
        /// The `full` error that it waits on; nil before its first attempt.
        var refusal: HoldfastError?
    }

    private static let initialWindowBytes = 128 << 10
    /// The least that an append counts against the window, because each attempt wakes a task.
    private static let appendBytesMin = 2 << 10
    private static let windowGrowth = 4

    /// The region whose queue the appends wait for; nil for the disk.
    private let region: RegionID?
    private var waiters: [UInt64: Waiter] = [:]
    /// The numbers of the waiters, in ascending order.
    private var order: [UInt64] = []
    /// The waiters that have arrived behind others, and have not finished their first attempt.
    private var untried: Set<UInt64> = []
    /// The turns of the current round whose attempts have not ended.
    private(set) var turns: [UInt64: AppendRound.Turn] = [:]
    /// The size of the next window; 0 if the last one did not fit.
    private var windowBytes = 0
    /// Whether the first waiter may fit, because it is new in that place or room may have been freed.
    var isRetryDue = false
    /// Whether a waiter of the current round has found no room somewhere else.
    private var hasTransfers = false

    init(region: RegionID?) { self.region = region }

    subscript(number: UInt64) -> Waiter? { waiters[number] }

    var first: Waiter? { order.first.flatMap { waiters[$0] } }

    /// Whether an append in the list has found no room, so that new ones must queue up behind it.
    var isBlocking: Bool { waiters.count > untried.count }

    /// Adds a waiter in the order of arrival.
    mutating func insert(_ waiter: Waiter) {
        let index = order.lastIndex { $0 < waiter.number }.map { $0 + 1 } ?? 0
        order.insert(waiter.number, at: index)
        waiters[waiter.number] = waiter
        if waiter.refusal == nil { untried.insert(waiter.number) }
        if index == 0 { isRetryDue = true }
    }

    /// Removes a waiter, and returns its turn if it has one.
    mutating func remove(_ number: UInt64) -> AppendRound.Turn? {
        guard let index = order.firstIndex(of: number) else { return nil }
        order.remove(at: index)
        waiters[number] = nil
        untried.remove(number)
        if index == 0 { isRetryDue = true }
        return turns.removeValue(forKey: number)
    }

    /// Ends the turn of a waiter that has found no room.
    mutating func endTurn(of number: UInt64, refusal: HoldfastError) {
        waiters[number]?.refusal = refusal
        turns[number] = nil
        if refusal.region != region { hasTransfers = true }
        // An untried waiter may have been outside the window, so its refusal says nothing about the window's size.
        if untried.remove(number) == nil { windowBytes = 0 }
    }

    /// After a round, removes the waiters that need room somewhere else, and returns them by their new list's region.
    ///
    /// Each takes along the later waiters that need room there too. Spread over two lists, they would retry
    /// independently, and overtake each other.
    mutating func removeWaitersForOtherLists() -> [RegionID?: [Waiter]] {
        guard hasTransfers, turns.isEmpty else { return [:] }
        hasTransfers = false
        var transfers: [RegionID?: [Waiter]] = [:]
        var causes: [HoldfastError] = []
        for var waiter in order.compactMap({ waiters[$0] }) {
            let earlier = causes.first { $0.region.map(waiter.regions.contains) ?? true }
            guard let cause = earlier ?? waiter.refusal, cause.region != region else { continue }
            if earlier == nil { causes.append(cause) }
            if untried.remove(waiter.number) == nil { waiter.refusal = cause }
            waiters[waiter.number] = nil
            transfers[cause.region, default: []].append(waiter)
        }
        if first == nil { isRetryDue = true }
        order = order.filter { waiters[$0] != nil }
        return transfers
    }

    /// Gives turns to the waiters that try next, and returns them; call it only while no turns are left.
    mutating func startRound(in store: ReplayStore) -> [Waiter] {
        let window = isRetryDue ? nextWindow() : []
        isRetryDue = false
        // Untried waiters take part even from outside the window, because they may be invalid or need no room.
        let others = untried.subtracting(window.map(\.number)).sorted().compactMap { waiters[$0] }
        let selected = window + others
        guard !selected.isEmpty else { return [] }
        let refusal = order.dropFirst(window.count).first.flatMap { waiters[$0]?.refusal }
        let round = AppendRound(count: selected.count, in: store)
        for (index, waiter) in selected.enumerated() {
            turns[waiter.number] = AppendRound.Turn(index, of: round, behind: index < window.count ? nil : refusal)
        }
        return selected
    }

    private mutating func nextWindow() -> [Waiter] {
        // Under a limit that the queues share, every append to another queue causes a retry, so begin with one waiter.
        let bytesMax = max(windowBytes, first?.refusal?.fullQueue == nil ? 1 : Self.initialWindowBytes)
        var window: [Waiter] = []
        var bytes = 0
        for number in order {
            guard let waiter = waiters[number], bytes < bytesMax || waiter.refusal == nil else { break }
            window.append(waiter)
            bytes += max(waiter.bytes, Self.appendBytesMin)
        }
        windowBytes = max(Self.initialWindowBytes, Self.windowGrowth * bytes)
        return window
    }
}

extension HoldfastError {
    /// The region whose own limit was reached; nil for a total limit or a full disk, where any queue can free room.
    var fullQueue: RegionID? { limit == .totalEntries || limit == .totalBytes ? nil : region }
}
