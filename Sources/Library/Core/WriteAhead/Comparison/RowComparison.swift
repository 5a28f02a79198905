internal import HoldfastPlatform
private import HoldfastTextFormats
private import Logging
internal import RegionFailover
internal import ReplayFormat
internal import ReplayStore

/// The store's side of the comparison: it paces the samples, and stores the findings.
///
/// The replay of every region runs one, which is active while that region is the primary.
struct RowComparison {
    /// How long the primary adds ranges to one sample, normally and in an urgent pass.
    private static let (sampleMilliseconds, urgentSampleMilliseconds): (Int64, Int64) = (20, 100)
    /// The pause after a sample is this many times what it took in the slowest database, within these bounds.
    private static let pauseFactor: Int64 = 50
    private static let pauseMilliseconds: ClosedRange<Int64> = 1000...4000
    /// A region whose oldest queued entry has this age gets no samples.
    private static let lagMillisecondsMax: Int64 = 10_000
    /// How often the same ranges are tried before the pass continues without a region.
    private static let attemptsMax = 3

    private let link: DatabaseLink
    private let target: any ControlTarget
    private var nextSample: Deadline?
    private var sinceSave: Stopwatch?
    private var attempts = 0

    private var replay: RegionReplay { link.replay }
    private var exchange: SampleExchange { target.consumers.samples }
    private var time: any TimeSource { target.source.polling }

    /// Compares until the task is cancelled.
    static func run(_ link: DatabaseLink) async {
        let replay = link.replay
        guard !replay.isEnding, let target = replay.queues as? any ControlTarget else { return }
        var comparison = RowComparison(link: link, target: target)
        while !replay.isEnding {
            var isUrgent = false
            if target.machine?.actingPrimary == replay.region {
                // The replays report the errors of the store, and the next step tries again.
                isUrgent =
                    (try? await target.consumers.samples.roundLock.with { try await comparison.compareNextSample() })
                    ?? false
            }
            if !isUrgent { try? await comparison.time.sleep(milliseconds: 200) }
        }
    }

    /// Compares one sample if it is due; returns whether the next one is due at once.
    private mutating func compareNextSample() async throws -> Bool {
        let (wal, stored, queues) = try await target.read { (view) throws(HoldfastError) in
            (
                try view.wal(), try view.superblock.comparisonReport(),
                try view.queueStatistics()
            )
        }
        guard let wal, wal.head != nil else { return false }
        var pass = currentPass(stored)
        guard nextSample?.isReached ?? true else { return false }
        nextSample = Deadline(after: Self.pauseMilliseconds.lowerBound, on: time)
        var report = stored
        let (regions, peers) = (Set(queues.map(\.region)), exchange.peers)
        // Nothing could clear the findings about a region that has left the deployment or the comparison.
        report.differences.removeAll {
            !regions.contains($0.region) || peers[$0.region].map { $0.engine == nil } == true
        }
        report.uncompared = exclusionReasons(queues, peers)
        let others = regions.subtracting(report.uncompared.keys).subtracting([replay.region])
        if !others.isEmpty {
            let samples = await collectSamples(for: pass, from: others, log: wal.id)
            let silent = others.subtracting(samples.keys)
            attempts = silent.isEmpty ? 0 : attempts + 1
            guard !replay.isEnding, !(1..<Self.attemptsMax).contains(attempts) else { return false }
            for region in samples.count > 1 ? silent : silent.union([replay.region]) {
                report.uncompared[region] = "the checksums at the primary's position have not arrived"
            }
            if let primary = samples[replay.region] {
                pass.record(samples, primary: primary, of: regions, in: &report, now: target.now)
                let pause = Self.pauseFactor * Int64(samples.values.map(\.milliseconds).max() ?? 0)
                let bounded = min(max(pause, Self.pauseMilliseconds.lowerBound), Self.pauseMilliseconds.upperBound)
                nextSample = pass.urgentRequest == nil ? Deadline(after: bounded, on: time) : nil
            }
        }
        try await save(report, over: stored, isUrgent: pass.urgentRequest != nil)
        exchange.pass.withLock { $0 = pass }
        return nextSample == nil
    }

    /// The pass in progress, or a new one if an operator or a lost transaction calls for it.
    private mutating func currentPass(_ report: ComparisonReport) -> ComparisonPass {
        var pass = exchange.pass.withLock { $0 } ?? ComparisonPass(from: report.cursor)
        // An urgent pass is never restarted, so that repeated requests cannot keep it from ending.
        guard pass.urgentRequest == nil,
            exchange.needsUrgentPass.withLock({ Swift.exchange(&$0, with: false) })
                || report.requested > report.verified
        else { return pass }
        (pass, nextSample) = (ComparisonPass(urgentRequest: report.requested), nil)
        exchange.pass.withLock { $0 = pass }
        return pass
    }

    /// The regions that cannot be compared now, with the reasons.
    private func exclusionReasons(_ queues: [QueueStatistics], _ peers: [RegionID: SampleExchange.Peer]) -> [RegionID:
        String]
    {
        func exclusionReason(_ queue: QueueStatistics) -> String? {
            if queue.needsResync { return "needs a resync" }
            if queue.isPaused { return "has a paused replay" }
            guard let peer = peers[queue.region] else { return "does not accept deliveries" }
            if peer.engine == nil { return "has the comparison turned off" }
            if queue.oldestMilliseconds(at: target.now) >= Self.lagMillisecondsMax { return "is too far behind" }
            let engine = peers[replay.region]?.engine ?? peer.engine
            return peer.engine == engine ? nil : "has another database engine or encoding than the primary"
        }
        let general = queues.first { $0.region == replay.region }.flatMap(exclusionReason).map { "the primary \($0)" }
        var reasons: [RegionID: String] = [:]
        for queue in queues { reasons[queue.region] = exclusionReason(queue).map { "it \($0)" } ?? general }
        if reasons.count == queues.count - 1 { reasons[replay.region] = "no other region can be compared" }
        return reasons
    }

    private func collectSamples(for pass: ComparisonPass, from others: Set<RegionID>, log: UInt64) async -> [RegionID:
        RowSample]
    {
        var request = WALDelivery(to: replay.region, log: log, .read)
        let milliseconds = pass.urgentRequest == nil ? Self.sampleMilliseconds : Self.urgentSampleMilliseconds
        request.scan = RowScan(cursor: pass.cursor, milliseconds: milliseconds, endKeys: pass.endKeys)
        let samples = await exchange.collect(from: others, waking: target.signal, by: time) {
            try? await link.exchange(request)?.sample
        }
        return samples.map { $0.others.merging([replay.region: $0.primary]) { $1 } } ?? [:]
    }

    /// Stores new findings at once, and mere progress rarely, because on replicas each command costs a Raft entry.
    private mutating func save(_ report: ComparisonReport, over stored: ComparisonReport, isUrgent: Bool) async throws {
        let hasNewFindings =
            (report.differences, report.uncompared, report.skipped) != (
                stored.differences, stored.uncompared, stored.skipped
            )
            || report.verified != stored.verified || report.lastPass?.missed != stored.lastPass?.missed
        let isDue = sinceSave.map { $0.milliseconds >= (isUrgent ? 500 : 60_000) } ?? true
        guard hasNewFindings || report != stored && isDue else { return }
        try await target.commit(.wal(.compared(report)))
        sinceSave = Stopwatch(time)
        var known = Set(stored.differences.map { [$0.region.rawValue, $0.table] })
        for difference in report.differences
        where known.insert([difference.region.rawValue, difference.table]).inserted {
            target.logger.error(
                "The region's rows differ from those of other regions; see 'holdfast replication status STORE'",
                metadata: [
                    "holdfast.region": "\(difference.region)", "holdfast.table": "\(printable(difference.table))",
                ]
            )
        }
    }
}
