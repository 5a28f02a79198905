internal import HoldfastPlatform
internal import Logging
internal import RegionFailover
internal import ReplayFormat
internal import ReplayStore
internal import Synchronization

/// The replay loop of one region: a single task that reads batches from the queue, sends them and acknowledges them.
final class RegionReplay: Sendable {
    let queues: any ReplayQueues
    let region: RegionID
    let send: ReplaySend
    /// The liveness probes of the region; nil if the sink is a closure.
    let probes: ReplayProbes?
    /// The transport to the region, for feature negotiation and write-ahead replication; nil if the sink is a closure.
    let target: (any ReplayTarget)?
    /// Limits the log messages about declined batches.
    let declines = LogThrottle()
    let metrics: ReplayMetrics
    let status: Lock<ReplayStatus>
    /// Set by ``retryNow()`` to skip the current backoff.
    let isRetryWanted = Atomic(false)
    private let stop: QueueSignal

    init(
        _ queues: any ReplayQueues,
        _ region: RegionID,
        sink: @escaping ReplaySink,
        probes: ReplayProbes?,
        target: (any ReplayTarget)?,
        stop: QueueSignal,
        graceMilliseconds: Int64
    ) {
        self.queues = queues
        self.region = region
        self.probes = probes
        self.target = target
        self.stop = stop
        self.metrics = ReplayMetrics(region, queues.ownStore?.options.metrics ?? MetricScope())
        self.status = Lock(ReplayStatus(region: region))
        self.send = ReplaySend(
            sink: sink,
            time: queues.source,
            stop: stop,
            graceMilliseconds: graceMilliseconds,
            watchdog: SendWatchdog(status: status, logger: queues.logger)
        )
    }

    private var time: any TimeSource { queues.source }
    var elapsed: Int64 { time.elapsedMilliseconds }
    var isEnding: Bool { stop.isEnded || Task.isCancelled }

    /// The state of the replay that is kept only in memory.
    struct Progress {
        var pace: CongestionControl
        var tuning = LinkTuning()
        /// How often sending the entries at the head of the queue has failed, including failures that do not count
        /// towards `attemptsMax`.
        var attempts: UInt32 = 0
        /// The head position to which ``attempts`` refers.
        var attemptsAt: UInt64 = 0
        /// The last position of the rejected batch that is being bisected; the entry at fault is at or before it.
        var suspectThrough: UInt64 = 0
        /// Whether the region has accepted other entries of the rejected batch, which shows that an entry is at fault
        /// and not the region.
        var acceptsOthers = false
        /// The highest position that this replay has sent; sending an entry up to it again counts as a redelivery.
        var sentThrough: UInt64 = 0
        /// The keys of the dead letters, which the policy `parkKey` needs; nil until they are read.
        ///
        /// They are read again when the queue's counters differ from `counters`.
        var parked: (counters: [UInt64], keys: Set<[UInt8]>)?
        /// The cached series of consecutive rejected entries, up to the last dead letter; nil if it must be read from
        /// the store.
        var refusals: Refusals?
        /// The backoff after a failed send.
        var wait = ReplayWait()
        /// The region's heartbeat count when the replay last read it; a higher count can end the backoff.
        var heartbeats: UInt64 = 0
        /// The number of the queue that this state belongs to; the state is reset if the region gets a new queue.
        var queue: UInt32?
        /// Whether the region has left the deployment.
        var isAway = false
        /// The last failure that was logged: its count of consecutive failures, and the time.
        var logged: (failures: UInt32, at: Int64) = (0, 0)
        /// When the previous batch ended, including the wait that the rate limits impose after it; nil if the queue has
        /// been empty or paused since.
        var busySince: Int64?
    }

    /// A snapshot of the queue and its settings.
    struct Snapshot: Sendable {
        var version: UInt64
        var row: RegionRow
        var settings: ReplaySettings
        var allowsPipelining = true
        /// If set, a rejection counts as an attempt only if its reason contains this text.
        var countedRejection: String?
        /// The write-ahead log in the same snapshot; nil if the deployment has none.
        var log: WALReplay.Log?
    }

    /// The longest time until a waiting replay notices new settings, in milliseconds.
    static let pollIntervalMilliseconds: Int64 = 250

    /// Claims the queue, so that no other service replays it.
    func claim() throws(HoldfastError) -> QueueClaim? { try queues.ownStore?.claimQueue(region) }

    /// Ends the backoff after a failed send immediately.
    func retryNow() {
        isRetryWanted.store(true, ordering: .releasing)
        queues.heartbeats.wake(region)
    }

    /// Returns once the queue has changed since `version`.
    private func waitForChange(after version: UInt64) async {
        await queues.withStoreReleased(.wait(milliseconds: .max)) {
            await queues.waitForChange(of: region, after: version)
        }
    }

    /// Returns once the queue has changed since `version`, or after `milliseconds`.
    func waitForChange(after version: UInt64, atMost milliseconds: Int64) async {
        await queues.signal.wait(for: region, after: version, atMost: milliseconds, by: time)
    }

    /// Sends until the service stops; returns the error if a fatal store error has ended the loop.
    func run(_ claim: QueueClaim?) async -> HoldfastError? {
        defer { withExtendedLifetime(claim) {} }
        queues.consumers.register(status, of: region)
        defer { queues.consumers.register(nil, of: region) }
        return await withDiscardingTaskGroup { background in
            defer { background.cancelAll() }
            if let probes { background.addTask { await probes.run() } }
            var progress = Progress(pace: CongestionControl(.standard))
            var writeAhead: WALReplay?
            defer { writeAhead?.publish(blockedMilliseconds: nil) }
            while !isEnding {
                let version = queues.signal.version(of: region)
                do throws(HoldfastError) {
                    guard let snapshot = try await beginStep(&progress) else { break }
                    if writeAhead == nil, snapshot.log != nil {
                        let created = WALReplay(self)
                        background.addTask { [link = created.link] in await RowComparison.run(link) }
                        writeAhead = created
                    }
                    writeAhead?.review(snapshot)
                    if let log = snapshot.log {
                        try await writeAhead?.step(log.state, snapshot, claim: claim?.number ?? 0, &progress)
                    } else {
                        try await step(snapshot, claim: claim?.number ?? 0, &progress)
                    }
                } catch {
                    switch error.code {
                    // At a shutdown, the program may close the store before the service ends.
                    case .closed where isEnding: return nil
                    case .closed, .poisoned, .forkedChild: return error
                    case .invalidConfiguration where error.field == HoldfastError.walField: return error
                    // The queue or its pause has been replaced: the next step reads the new one.
                    case .staleToken: continue
                    case .unknownRegion:
                        writeAhead?.publish(blockedMilliseconds: nil)
                        await waitForReturn(after: version, &progress)
                    default: await backOff(after: error, &progress)
                    }
                }
            }
            return nil
        }
    }

    /// Waits for a region that has left the deployment.
    private func waitForReturn(after version: UInt64, _ progress: inout Progress) async {
        if !progress.isAway {
            log(.notice, "The region was removed from the deployment; its replay waits for its return", [:])
        }
        progress.isAway = true
        metrics.removeGauges()
        if !isEnding { await waitForChange(after: version) }
    }

    /// Backs off after a store error; the region is not at fault, so congestion control is unaffected.
    func backOff(after error: HoldfastError, _ progress: inout Progress) async {
        // The cancellation has caused the error, for example at the end of a leadership, and no retry follows.
        guard !Task.isCancelled else { return }
        let troubles = status.withLock { status in
            status.storeError = error
            status.storeFailures += 1
            return status.storeFailures
        }
        // Log only the 1st, 2nd, 4th, 8th and so on of consecutive store errors.
        if troubles.nonzeroBitCount == 1 {
            log(
                .error,
                "The replay cannot go on; it tries again",
                ["holdfast.failures": "\(troubles)", "holdfast.error": "\(error)"]
            )
        }
        let most = progress.pace.settings.backoffMaxMilliseconds(after: troubles)
        // The jitter must not cancel the wait, or the retry would follow the error immediately.
        let end = elapsed + max(1, Int64.random(in: 0...most))
        while !isEnding, end > elapsed { await sleepUntilNextPoll(end - elapsed) }
    }

    /// Clears the recorded store error after a successful operation.
    func clearStoreError() { status.withLock { ($0.storeError, $0.storeFailures) = (nil, 0) } }

    /// Takes a snapshot of the queue, and adapts the state to it; returns nil if the service is ending.
    private func beginStep(_ progress: inout Progress) async throws(HoldfastError) -> Snapshot? {
        let snapshot = try await snapshot()
        // A shutdown may have begun during the read. It wakes only tasks that are already waiting, so check for it
        // before waiting.
        guard !isEnding else { return nil }
        // The queue has been replaced by a new one, to which the old state does not apply.
        if let queue = progress.queue, queue != snapshot.row.number {
            progress = Progress(pace: CongestionControl(snapshot.settings))
        }
        progress.queue = snapshot.row.number
        progress.isAway = false
        // Cancel the backoff on a pause or on new settings, so that the resume or the settings take effect at once.
        if snapshot.row.isPaused || snapshot.settings != progress.pace.settings { progress.wait.skip() }
        progress.pace.set(snapshot.settings)
        publish(progress, snapshot)
        if snapshot.row.isPaused || snapshot.row.entries == 0 {
            // There is nothing to send, so exclude the idle time from the throughput. The read has succeeded, so clear
            // any earlier store error.
            progress.busySince = nil
            clearStoreError()
        }
        return snapshot
    }

    /// Runs one iteration: waits, or sends the head of the queue and acknowledges it.
    private func step(_ snapshot: Snapshot, claim: UInt64, _ progress: inout Progress) async throws(HoldfastError) {
        guard let reading = try await waitOrRead(snapshot, &progress) else { return }
        if let target = pipelineTarget(snapshot) {
            return try await runPipeline(reading, to: target, claim: claim, snapshot, &progress)
        }
        let batch = batch(of: reading.head, attempt: Int(progress.attempts) + 1, claim: claim)
        try await deliver(batch, snapshot, &progress)
    }

    /// Reads the next batch if one is due; otherwise waits, and returns nil.
    func waitOrRead(_ snapshot: Snapshot, entriesMax: Int = .max, _ progress: inout Progress)
        async throws(HoldfastError) -> Reading?
    {
        var allowance = progress.pace.allowance(at: elapsed, grownTo: grownEntries(snapshot, progress))
        if snapshot.row.isPaused {
            try await waitOutPause(snapshot)
        } else if snapshot.row.entries == 0 || queues.consumers.isInterrupted(region) {
            await waitForChange(after: snapshot.version)
        } else if isBackingOff(&progress) {
            await sleep(progress.wait.end - elapsed, afterHeartbeat: progress.heartbeats)
        } else if allowance.waitMilliseconds > 0 {
            await sleep(allowance.waitMilliseconds)
        } else {
            allowance.entries = min(allowance.entries, entriesMax)
            return try await readHead(within: allowance, snapshot, &progress)
        }
        return nil
    }

    /// Reads the entries at the head of the queue; returns nil if there are none to send.
    private func readHead(
        within allowance: CongestionControl.Allowance,
        _ snapshot: Snapshot,
        _ progress: inout Progress
    )
        async throws(HoldfastError) -> Reading?
    {
        var allowance = allowance
        if progress.attemptsAt != snapshot.row.headPosition {
            progress.attemptsAt = snapshot.row.headPosition
            progress.attempts = snapshot.row.attempts
        }
        if isBisecting(snapshot, progress) {
            // Binary search for the rejected entry: send the first half of the candidates.
            let suspects = Int(progress.suspectThrough - snapshot.row.headPosition + 1)
            allowance.entries = min(allowance.entries, max(1, suspects / 2))
        }
        guard var reading = try await readBatch(from: nil, allowance, snapshot, progress),
            !reading.head.entries.isEmpty,
            try await !parkEntriesWithParkedKeys(&reading.head, snapshot.settings, &progress)
        else { return nil }
        if isBisecting(snapshot, progress), snapshot.row.hasGaps {
            // Some positions in the queue have no entry, so their range overestimates the number of candidates. Send
            // only the entries in the first half of the range.
            let (first, through) = (reading.head.entries.firstPosition, progress.suspectThrough)
            let last = first + (through - min(through, first)) / 2
            reading.head.entries = reading.head.entries.prefix { $0.position <= last }
        }
        return reading
    }

    func batch(of head: ReplayStore.Head, attempt: Int, claim: UInt64) -> ReplayBatch {
        ReplayBatch(region: region, attempt: attempt, head: head, epoch: queues.ownStore?.epoch ?? head.epoch) {
            [queues] (batch) async throws(HoldfastError) in try await queues.acknowledge(batch, claim: claim)
        }
    }

    func snapshot() async throws(HoldfastError) -> Snapshot {
        let version = queues.signal.version(of: region)
        let region = region
        return try await queues.read { (view) throws(HoldfastError) in
            guard let row = try view.regionRow(region) else { throw .unknownRegion(region) }
            var snapshot = Snapshot(version: version, row: row, settings: try view.replaySettings(region))
            try WALReplay.addLog(to: &snapshot, of: region, view)
            return snapshot
        }
    }

    private func waitOutPause(_ snapshot: Snapshot) async throws(HoldfastError) {
        guard let until = snapshot.row.pausedUntil else {
            return await waitForChange(after: snapshot.version)
        }
        let left = until.milliseconds(since: queues.now)
        guard left <= 0 else { return await sleep(left) }
        try await queues.execute(.resume(region, until: until))
        log(.notice, "The pause of the replay has ended", [:])
    }

    /// Whether the backoff is still in effect, after taking new heartbeats and ``retryNow()`` into account.
    private func isBackingOff(_ progress: inout Progress) -> Bool {
        guard progress.wait.end > elapsed else { return false }
        let heartbeats = queues.heartbeats.version(of: region)
        if isRetryWanted.exchange(false, ordering: .acquiring) {
            progress.wait.skip()
        } else if heartbeats != progress.heartbeats {
            progress.wait.shortenAfterHeartbeat()
        }
        progress.heartbeats = heartbeats
        return progress.wait.end > elapsed
    }

    /// Sleeps for at most one polling interval, without using the store.
    ///
    /// If `known` is given, a heartbeat that raises the region's heartbeat count above it ends the sleep early.
    private func sleep(_ milliseconds: Int64, afterHeartbeat known: UInt64? = nil) async {
        await queues.withStoreReleased(.wait(milliseconds: milliseconds)) {
            guard let known else { return await sleepUntilNextPoll(milliseconds) }
            await withTaskGroup { group in
                group.addTask { await self.sleepUntilNextPoll(milliseconds) }
                group.addTask { await self.queues.heartbeats.wait(for: self.region, after: known) }
                await group.next()
                group.cancelAll()
            }
        }
    }

    /// Sleeps for at most one polling interval, so that the caller notices changed settings; a shutdown ends the sleep.
    private func sleepUntilNextPoll(_ milliseconds: Int64) async {
        await stop.wait(for: nil, after: 0, atMost: min(milliseconds, Self.pollIntervalMilliseconds), by: time)
    }

    // MARK: Status and logging

    func publish(_ progress: Progress, _ snapshot: Snapshot) {
        let (pace, batch) = (progress.pace, progress.pace.batchLimit(grownTo: grownEntries(snapshot, progress)))
        status.withLock { status in
            status.entriesPerSecondMax = pace.rateNow
            status.batchEntriesMax = Int(batch)
            status.failures = pace.failures
        }
        metrics.recordPace(
            rate: pace.rateNow,
            batch: Int(batch),
            secondsToDrained: secondsToDrained(snapshot.row.entries)
        )
    }

    /// The time to send the rest of the queue at the recent speed, in seconds; nil before the first delivery.
    private func secondsToDrained(_ entries: UInt64) -> Double? {
        let speed = status.withLock { $0.entriesPerSecond }
        guard entries > 0 else { return 0 }
        return speed > 0 ? Double(entries) / speed : nil
    }

    func position(_ position: UInt64, _ reason: String, _ entries: UInt64 = 1) -> Logger.Metadata {
        ["holdfast.position": "\(position)", "holdfast.entries": "\(entries)", "holdfast.error": "\(reason)"]
    }

    func log(_ level: Logger.Level, _ message: String, _ metadata: Logger.Metadata) {
        queues.logger.log(
            level: level,
            "\(message)",
            metadata: metadata.merging(["holdfast.region": "\(region)"]) { $1 }
        )
    }
}
