import HoldfastCore
import HoldfastPlatform
import HoldfastTextFormats

/// The state of all queues of a store, read in one transaction.
struct QueuesSnapshot: Sendable {
    var store: StoreID
    var epoch: UInt64
    var actingPrimary: RegionID?
    /// The store's time when the queues were read, from which ages are computed.
    var time: Timestamp
    /// When the queues were read, on a monotonic clock.
    var nanoseconds: UInt64
    /// The statistics of each queue, sorted bytewise by the region's name.
    var queues: [QueueStatistics]
    /// The states of the regions that are not healthy.
    var states: [RegionID: RegionState] = [:]
    /// For each damaged queue that has blocks beyond the end in its metadata row, the position of the first such block.
    var beyond: [RegionID: UInt64] = [:]

    /// The error of the last send, for each region to which the store's service cannot send.
    var errors: [RegionID: String] = [:]

    func problemLabels(_ queue: QueueStatistics) -> [String] {
        (beyond[queue.region] == nil ? [] : ["damaged"]) + queue.problemLabels(now: time)
            + (states[queue.region].map { [$0.rawValue] } ?? [])
    }

    /// At most `count` queues, but at least one; if not all fit, those with problems come first.
    func first(_ count: Int) -> [QueueStatistics] {
        guard queues.count > count else { return queues }
        let ranked = queues.filter { !problemLabels($0).isEmpty } + queues.filter { problemLabels($0).isEmpty }
        return Array(ranked.prefix(max(1, count)))
    }
}

extension QueuesSnapshot {
    /// Reads the store as of the last commit, even while another process writes to it.
    init(at path: String, of regions: RegionFilter) throws(HoldfastError) {
        self = try StoreLocation(path).openReader().withSnapshot { (view) throws(HoldfastError) in
            let state = try StoreState(view)
            try regions.check(areAmong: state.queues.map(\.region), in: path)
            var snapshot = QueuesSnapshot(
                store: state.superblock.store,
                epoch: state.machine.epoch,
                actingPrimary: state.machine.actingPrimary,
                time: state.now,
                nanoseconds: System.monotonicNanoseconds,
                queues: state.queues.filter { regions.contains($0.region) }
            )
            for status in state.machine.regions where status.state != .healthy {
                snapshot.states[status.region] = status.state
            }
            for (region, row) in try view.regionRows() {
                snapshot.beyond[region] = try view.firstBlockBeyondTail(of: row)
                try view.verifyDeadLetters(region, row)
            }
            return snapshot
        }
    }

    /// The error for the first queue with a block beyond the end in its metadata row; nil if no queue has this damage.
    func damage(_ store: String) -> Failure? {
        for queue in queues {
            guard let block = beyond[queue.region] else { continue }
            return .blockBeyondTail(queue.region, end: queue.nextPosition, block: block, store)
        }
        return nil
    }
}

/// How fast a queue fills and empties between two samples, in entries per second.
struct QueueRate: Sendable, Hashable {
    /// The number of entries accepted into the queue per second.
    var incoming: Double
    /// The number of entries acknowledged or drained per second.
    var outgoing: Double
}

extension QueueRate {
    /// Computes the rates between two samples of one queue; nil if the samples are of different queues, or no time has
    /// passed.
    init?(_ before: QueueStatistics, _ now: QueueStatistics, nanoseconds: UInt64) {
        guard before.queue == now.queue, nanoseconds > 0, now.accepted >= before.accepted,
            now.acknowledged >= before.acknowledged, now.drained >= before.drained
        else { return nil }
        let seconds = Double(nanoseconds) / 1e9
        incoming = Double(now.accepted - before.accepted) / seconds
        outgoing = Double(now.acknowledged - before.acknowledged + now.drained - before.drained) / seconds
    }

    /// How long until `entries` have left the queue, if the rates stay the same.
    func drainForecast(_ entries: UInt64) -> QueueForecast {
        guard entries > 0 else { return .empty }
        if incoming > outgoing { return .grows }
        return outgoing > incoming ? .drained(seconds: Double(entries) / (outgoing - incoming)) : .stands
    }
}

/// How the length of a queue develops if the rates stay the same.
enum QueueForecast: Sendable, Hashable {
    case empty, grows, stands
    case drained(seconds: Double)

    /// The text for the `left` column of `queues --watch`: the time until the queue is empty, or a word for its trend.
    var text: String {
        switch self {
        case .empty: "-"
        case .grows: "grows"
        case .stands: "steady"
        case .drained(let seconds): shortDuration(seconds * 1000)
        }
    }
}

/// A snapshot of the queues, with the rates since the previous one.
struct QueuesSample: Sendable {
    var snapshot: QueuesSnapshot
    /// The arrival and departure rates of each region's queue since the previous snapshot.
    ///
    /// A region is absent if the previous snapshot did not include it.
    var rates: [RegionID: QueueRate] = [:]

    init(_ snapshot: QueuesSnapshot, after before: QueuesSnapshot? = nil) {
        self.snapshot = snapshot
        guard let before, before.store == snapshot.store, snapshot.nanoseconds > before.nanoseconds else { return }
        let earlier = Dictionary(before.queues.map { ($0.region, $0) }) { first, _ in first }
        for queue in snapshot.queues {
            guard let old = earlier[queue.region] else { continue }
            rates[queue.region] = QueueRate(old, queue, nanoseconds: snapshot.nanoseconds - before.nanoseconds)
        }
    }
}

extension QueueStatistics {
    /// How long the oldest entry has waited; nil for an empty queue.
    func oldestMilliseconds(now: Timestamp) -> Int64? {
        oldestEnqueuedAt.map { max(0, now.milliseconds(since: $0)) }
    }

    /// The queue's statistics as the output fields of `holdfast queues` and `holdfast snapshot`.
    ///
    /// `isWide`: Whether a table shows all fields. Otherwise it shows only those that typically fit into 80 columns.
    func fields(now: Timestamp, isWide: Bool = false, hasLimits: Bool = false) -> [Field] {
        let (oldest, use) = (oldestMilliseconds(now: now), limitUse(at: now))
        let hasLimit = limits.entriesMax != nil || limits.bytesMax != nil || limits.ageMaxMilliseconds != nil
        func wide(_ name: String, _ value: UInt64, as title: String? = nil) -> Field {
            Field(name, value, as: title).inTable(if: isWide)
        }
        return [
            Field("region", region), Field("entries", entries),
            Field("rawBytes", rawBytes, as: "raw", bytesText(rawBytes)).inTable(if: isWide),
            Field("storedBytes", storedBytes, as: "stored", bytesText(storedBytes)),
            Field("oldestMs", oldest, as: "oldest", oldest.map(durationText)),
            Field("use", use, use.map(percentText)).inJSON(if: false).inTable(if: isWide || hasLimits),
            wide("headPosition", headPosition, as: "head"), wide("nextPosition", nextPosition, as: "next"),
            Field("accepted", accepted).optional(rank: 0), wide("acknowledged", acknowledged), wide("drained", drained),
            wide("dropped", dropped), wide("dead", dead), wide("retried", retried), wide("lost", lost),
            wide("attempts", UInt64(attempts)), Field(json: "needsResync", needsResync),
            Field(json: "paused", isPaused),
            Field(json: "pauseReason", pauseReason).inJSON(if: isPaused && !pauseReason.isEmpty),
            Field(json: "pausedUntilMs", isPaused ? pausedUntil : nil).unlessNull, Field(json: "limitUse", use),
            Field(json: "limitEntries", limits.entriesMax).unlessNull,
            Field(json: "limitBytes", limits.bytesMax).unlessNull,
            Field(json: "limitAgeMs", limits.ageMaxMilliseconds).unlessNull,
            Field(json: "overflow", limits.overflow.name).inJSON(if: hasLimit),
            Field(json: "sharePercent", limits.sharePercent).unlessNull,
            Field(flags: problemLabels(now: now)),
        ]
    }

    /// A line that says why the replay is paused, and until when; nil if it is not paused.
    var pauseText: String? {
        guard isPaused else { return nil }
        let why = pauseReason.isEmpty ? "" : ": \(pauseReason)"
        return "\(region): paused\(why), until \(pausedUntil.map(timeText) ?? "it is resumed")"
    }

    /// The names of the flags `paused` and `needsResync`, each only if it is set for this queue.
    var flags: [String] { (isPaused ? ["paused"] : []) + (needsResync ? ["needsResync"] : []) }

    /// All problems, including dead letters and full limits, as short labels; the most urgent first.
    func problemLabels(now: Timestamp) -> [String] {
        var marks: [String] = []
        if needsResync { marks.append("resync") }
        if let use = limitUse(at: now), use >= 1 { marks.append("full") }
        if dead > 0 { marks.append("\(dead) dead") }
        if isPaused { marks.append("paused") }
        return marks
    }
}
