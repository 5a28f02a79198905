#if Etcd
import HoldfastTesting
import Platform
import RegionFailover

/// Sends the heartbeats of all regions of a cluster, and tries the next replica if one does not answer.
final class DetectionHeartbeats: Sendable {
    /// The replica that a region asks first.
    enum Route: CaseIterable, Sendable {
        case random, own, one, follower
    }

    private struct State {
        var route = Route.own
        /// The replica that all regions ask first, except on the routes `own` and `random`.
        var target = 0
        var silent: RegionID?
        /// The start of the measurement.
        var begun: UInt64 = 0
        /// For each region, the time when its last answered heartbeat was sent.
        var heard: [RegionID: UInt64] = [:]
        /// The longest time between two answered heartbeats, and the longest time that one heartbeat took.
        var longestGap: UInt64 = 0
        var slowest: UInt64 = 0
        /// Heartbeats that made a suspect region healthy again.
        var recoveries = 0
    }

    private let cluster: NodeCluster
    private let regions: [RegionID]
    private let state = Lock(State())

    init(_ cluster: NodeCluster, _ regions: [RegionID]) {
        self.cluster = cluster
        self.regions = regions
    }

    /// The measurements since ``begin(_:target:)``.
    ///
    /// These are the longest time without a heartbeat of a region, the time of the slowest heartbeat, and the number of
    /// suspect regions that recovered.
    var found: (longestGap: UInt64, slowest: UInt64, recoveries: Int) {
        let now = System.monotonicNanoseconds
        return state.withLock { state in
            let open = regions.filter { $0 != state.silent }.map { now - max(state.heard[$0] ?? 0, state.begun) }.max()
            return (max(state.longestGap, open ?? 0), state.slowest, state.recoveries)
        }
    }

    /// Changes the route, and restarts the measurement.
    func begin(_ route: Route, target: Int) {
        let now = System.monotonicNanoseconds
        state.withLock { state in
            state = State(route: route, target: target, silent: state.silent, begun: now, heard: state.heard)
        }
    }

    /// Stops the heartbeats of a region; nil resumes those of all regions.
    func silence(_ region: RegionID?) { state.withLock { $0.silent = region } }

    /// The time when the last answered heartbeat of a region was sent.
    func lastHeard(_ region: RegionID) -> UInt64 { state.withLock { $0.heard[region] ?? 0 } }

    /// Sends the heartbeats of one region until `ending` begins.
    func run(_ region: RegionID, every milliseconds: @Sendable () -> Int, seed: UInt64, until ending: Ending) async {
        var random = SplitMix64(seed: seed)
        while !ending.hasBegun {
            let begun = System.monotonicNanoseconds
            let (route, target) = state.withLock { ($0.route, $0.target) }
            let first =
                switch route {
                case .own: regions.firstIndex(of: region) ?? 0
                case .one, .follower: target
                case .random: Int.random(in: cluster.nodes.indices, using: &random)
                }
            await send(region, first: first)
            let pause = Int64(milliseconds()) * 1_000_000 - Int64(System.monotonicNanoseconds - begun)
            try? await Task.sleep(for: .nanoseconds(max(0, pause)))
        }
    }

    private func send(_ region: RegionID, first: Int) async {
        for attempt in cluster.nodes.indices {
            guard state.withLock({ $0.silent != region }) else { return }
            let node = cluster.nodes[(first + attempt) % cluster.nodes.count]
            let sent = System.monotonicNanoseconds
            let answer = await NodeClient.ask(node.port, "POST", "/heartbeat?region=\(region)", seconds: 1)
            let now = System.monotonicNanoseconds
            state.withLock { state in
                state.slowest = max(state.slowest, now - sent)
                guard let answer, answer.status == 200 else { return }
                let before = max(state.heard[region] ?? 0, state.begun)
                if sent > before, state.silent != region { state.longestGap = max(state.longestGap, sent - before) }
                state.heard[region] = max(sent, state.heard[region] ?? 0)
                let text = String(decoding: answer.body, as: UTF8.self)
                if text.contains(#""event":"recovering""#) { state.recoveries += 1 }
            }
            if answer?.status == 200 { return }
        }
    }
}
#endif
