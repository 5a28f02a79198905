#if Etcd
import TestSupport
import FoundationEssentials
import Glibc
import HoldfastTesting
import Platform
import RegionFailover

/// Rounds of faults on one cluster with automatic failover: members pause, and primaries fall silent.
struct DetectionRounds: Sendable {
    enum Kind: String, CaseIterable, Sendable {
        /// A majority of etcd's members, or all of them, pause.
        case stall
        /// One member of etcd, or one replica, pauses.
        case stop
        /// The acting primary sends no heartbeats.
        case silence
    }

    struct Round: Sendable {
        var kind: Kind
        /// The seed of all other choices.
        var seed: UInt64
    }

    /// The result of one round.
    struct Result: Sendable {
        var kind: Kind
        var text: String
        /// Whether a failover happened exactly if one was due.
        var isRight: Bool
        /// Whether this machine delayed heartbeats or the log so much that the round proves nothing.
        var wasHeldUp: Bool
        /// The time between a silent primary's last heartbeat and its replacement, as a multiple of the limit.
        var ratio: Double?
    }

    private static let regions: [RegionID] = ["us", "eu", "ap"]

    let cluster: NodeCluster
    private let beats: DetectionHeartbeats
    private let writer: DetectionWriter
    private let limit: Mutable
    private var random = SplitMix64(seed: 0)
    private var epoch: UInt64 = 1

    /// A number that tasks share.
    private final class Mutable: Sendable {
        private let number: Lock<Int>
        init(_ number: Int) { self.number = Lock(number) }
        var value: Int {
            get { number.withLock { $0 } }
            set { number.withLock { $0 = newValue } }
        }
    }

    /// Starts a cluster whose regions may be silent for `limit` milliseconds.
    init(limit: Int) async throws {
        cluster = try await NodeCluster(["--maintenance", "1000"])
        self.limit = Mutable(limit)
        beats = DetectionHeartbeats(cluster, Self.regions)
        writer = DetectionWriter(cluster)
        try await cluster.ask(
            0,
            "POST",
            "/configure",
            #"{"local":"us","regions":["us","eu","ap"],"suspectAfterMs":\#(limit),"automaticFailover":true}"#
        )
    }

    /// Runs the rounds that `next` returns, while heartbeats and writes continue.
    mutating func run(
        _ next: () -> Round?,
        _ tell: (Result, Round) -> Void
    ) async throws {
        let ending = Ending()
        let (beats, writer, limit) = (beats, writer, limit)
        try await withThrowingTaskGroup { group in
            defer { ending.begin() }
            for (number, region) in Self.regions.enumerated() {
                group.addTask {
                    await beats.run(region, every: { limit.value / 5 }, seed: UInt64(number), until: ending)
                }
            }
            group.addTask { await writer.run(until: ending) }
            let usual = limit.value
            while let round = next() {
                var result = try await play(round)
                // With twice the limit, a busy machine gives a valid result too.
                while result.wasHeldUp, limit.value < 60_000 {
                    tell(result, round)
                    try await set(limit: limit.value * 2)
                    result = try await play(round)
                }
                tell(result, round)
                if limit.value != usual { try await set(limit: usual) }
            }
            ending.begin()
            try await group.waitForAll()
        }
    }

    private func set(limit milliseconds: Int) async throws {
        try await cluster.ask(0, "POST", "/configure", #"{"suspectAfterMs":\#(milliseconds)}"#)
        limit.value = milliseconds
    }

    private mutating func play(_ round: Round) async throws -> Result {
        random = SplitMix64(seed: round.seed)
        let routes = DetectionHeartbeats.Route.allCases
        let route = routes[Int(round.seed % UInt64(routes.count))]
        // While no replica leads, no region can be replaced.
        let (leader, waited) = try await leader()
        epoch = try await state().epoch
        let others = cluster.nodes.indices.filter { $0 != leader || route != .follower }
        beats.begin(route, target: others.randomElement(using: &random) ?? leader)
        writer.begin()
        var result =
            switch round.kind {
            case .stall: try await stall()
            case .stop: try await stop()
            case .silence: try await silence()
            }
        result.text = "heartbeats \(route): \(result.text)"
        if waited > 1000 { result.text += ", after \(waited) ms without a leader" }
        return result
    }

    /// Waits until a replica leads, and returns its number and the milliseconds that passed.
    private func leader() async throws -> (node: Int, waited: Int) {
        let begun = System.monotonicNanoseconds
        while true {
            for node in cluster.nodes.indices {
                let metrics = String(decoding: try await cluster.ask(node, "GET", "/metrics").body, as: UTF8.self)
                if metrics.contains("holdfast_replica_leading 1\n") {
                    return (node, Int((System.monotonicNanoseconds - begun) / 1_000_000))
                }
            }
            try await Task.sleep(for: .milliseconds(50))
        }
    }

    private func state() async throws -> StateReply {
        try await cluster.ask(0, "GET", "/state").decode(StateReply.self)
    }

    // MARK: Pauses

    private mutating func stall() async throws -> Result {
        let count = Int.random(in: 2...3, using: &random)
        let members = Array((0..<cluster.etcd.count).shuffled(using: &random).prefix(count))
        for member in members { cluster.etcd.pause(member) }
        let length = try await pause(in: limit.value / 3...limit.value * 4)
        for member in members { cluster.etcd.resume(member) }
        return try await judge(.stall, "\(count) members of etcd stood still for \(length) ms")
    }

    private mutating func stop() async throws -> Result {
        let number = Int.random(in: 0..<3, using: &random)
        let isReplica = Bool.random(using: &random)
        if isReplica { cluster.nodes[number].signal(SIGSTOP) } else { cluster.etcd.pause(number) }
        let length = try await pause(in: limit.value / 3...limit.value * 4)
        if isReplica { cluster.nodes[number].signal(SIGCONT) } else { cluster.etcd.resume(number) }
        return try await judge(
            .stop,
            "\(isReplica ? "replica" : "member of etcd") \(number) stood still for \(length) ms"
        )
    }

    private mutating func pause(in milliseconds: ClosedRange<Int>) async throws -> Int {
        let length = Int.random(in: milliseconds, using: &random)
        try await Task.sleep(for: .milliseconds(length))
        return length
    }

    /// Checks that no region was replaced, also while a late detection would still be possible.
    private mutating func judge(_ kind: Kind, _ harm: String) async throws -> Result {
        try await cluster.waitUntilReady()
        _ = try await pause(in: 0...limit.value * 5 / 4)
        let now = try await state().epoch
        let found = beats.found
        let gap = Int(found.longestGap / 1_000_000)
        let text = "\(harm), \(now - epoch) failovers, \(found.recoveries) suspects, longest gap \(gap) ms"
        let isRight = now == epoch
        return Result(kind: kind, text: text, isRight: isRight, wasHeldUp: !isRight && gap > limit.value * 3 / 4)
    }

    // MARK: Silence

    private mutating func silence() async throws -> Result {
        _ = try await pause(in: limit.value / 5...limit.value / 2)
        let before = try await state()
        let primary = before.actingPrimary.region
        beats.silence(primary)
        let (found, next) = try await replaced(before.epoch)
        let after = Int(found - beats.lastHeard(primary)) / 1_000_000
        let slowest = Int(max(beats.found.slowest, writer.slowest) / 1_000_000)
        beats.silence(nil)
        let ratio = Double(after) / Double(limit.value)
        let outcome = next.map { "\($0.actingPrimary.region) led after" } ?? "nobody else led within"
        if next != nil { try await readmit(primary) }
        return Result(
            kind: .silence,
            text: "\(primary) was silent, \(outcome) \(after) ms of \(limit.value), slowest answer \(slowest) ms",
            isRight: next.map { $0.epoch == before.epoch + 1 } ?? false && (0.99...1.25).contains(ratio),
            wasHeldUp: ratio > 1.25 && slowest > limit.value / 20,
            ratio: ratio
        )
    }

    /// Waits until the next epoch has begun, for at most three times the limit.
    private func replaced(_ epoch: UInt64) async throws -> (at: UInt64, state: StateReply?) {
        let end = System.monotonicNanoseconds + UInt64(limit.value) * 3_000_000
        while true {
            let now = System.monotonicNanoseconds
            let answer = await NodeClient.ask(cluster.nodes[0].port, "GET", "/state?consistency=local")
            if let state = try answer?.decode(StateReply.self), state.epoch > epoch {
                return (System.monotonicNanoseconds, state)
            }
            guard now < end else { return (now, nil) }
            try await Task.sleep(for: .milliseconds(max(20, limit.value / 150)))
        }
    }

    /// Readmits a replaced region as soon as its heartbeats arrive.
    private func readmit(_ region: RegionID) async throws {
        let path = "/readmit?region=\(region)&maximumPending=1000000000"
        for _ in 0..<600 {
            let answer = await NodeClient.ask(cluster.nodes[0].port, "POST", path)
            if answer?.status == 200 { return }
            try await Task.sleep(for: .milliseconds(100))
        }
        throw NodeCluster.Failure(description: "\(region) was not readmitted")
    }
}

/// Writes to one region from time to time, so that the log has other commands, and measures the time of each write.
final class DetectionWriter: Sendable {
    private let cluster: NodeCluster
    private let state = Lock((begun: UInt64(0), slowest: UInt64(0)))

    init(_ cluster: NodeCluster) { self.cluster = cluster }

    /// The longest time of the writes that were sent since ``begin()``.
    var slowest: UInt64 { state.withLock { $0.slowest } }

    /// Restarts the measurement.
    func begin() { state.withLock { $0 = (System.monotonicNanoseconds, 0) } }

    func run(until ending: Ending) async {
        var sequence = 0
        while !ending.hasBegun {
            sequence += 1
            let write = #"{"origin":"w","incarnation":1,"sequence":\#(sequence),"key":"k","value":"v"}"#
            let sent = System.monotonicNanoseconds
            let node = cluster.nodes[sequence % cluster.nodes.count]
            _ = await NodeClient.ask(node.port, "POST", "/append?region=ap", write)
            let took = System.monotonicNanoseconds - sent
            state.withLock { state in if sent >= state.begun { state.slowest = max(state.slowest, took) } }
            try? await Task.sleep(for: .seconds(1))
        }
    }
}
#endif
