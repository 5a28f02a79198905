import Holdfast
import HoldfastTesting
import RegionFailover
import TestSupport
import Testing

@testable import RaftApply

@Suite("The silence of regions", .throttled) struct RegionWatchTests {
    @Test("the silence of a region does not grow while the log is stalled", arguments: 1...20 as ClosedRange<UInt64>)
    func stalls(seed: UInt64) {
        var world = WatchedWorld(seed: seed)
        for _ in 0..<3 {
            world.run(for: 20_000)
            world.stall(for: Int64.random(in: 5000...60_000, using: &world.random))
        }
        world.run(for: 60_000)
        #expect(world.suspected.isEmpty, "seed \(seed): \(world.suspected)")
    }

    @Test(
        "a silent primary is detected in time, whichever members get the heartbeats",
        arguments: 1...20 as ClosedRange<UInt64>
    )
    func silentPrimary(seed: UInt64) throws {
        var world = WatchedWorld(seed: seed)
        world.run(for: Int64.random(in: 20_000...40_000, using: &world.random))
        world.silent = "us"
        world.run(for: 30_000)
        let last = try #require(world.lastBeats["us"])
        let found = try #require(world.suspected["us"], "seed \(seed)")
        #expect((15_000...18_750).contains(found - last), "seed \(seed): after \(found - last) ms")
        #expect(world.suspected.count == 1, "seed \(seed): \(world.suspected)")
    }

    @Test("the silence of a region also counts while no member leads", arguments: 1...20 as ClosedRange<UInt64>)
    func leaderGone(seed: UInt64) throws {
        var world = WatchedWorld(seed: seed)
        world.run(for: 20_000)
        world.silent = "us"
        world.run(for: Int64.random(in: 0...14_000, using: &world.random))
        world.leader = nil
        world.run(for: 5000)
        world.leader = 1
        world.run(for: 30_000)
        let last = try #require(world.lastBeats["us"])
        let found = try #require(world.suspected["us"], "seed \(seed)")
        #expect((15_000...20_500).contains(found - last), "seed \(seed): after \(found - last) ms")
        #expect(world.suspected.count == 1, "seed \(seed): \(world.suspected)")
    }
}

/// Three members of one log, and regions that send heartbeats to them, in simulated time.
private struct WatchedWorld {
    private struct Member {
        var watch = RegionWatch()
        var heard: [RegionID: Int64] = [:]
        var applied: FailoverMachine
        /// How far its clock is ahead.
        var ahead: Int64
        var nextLook: Int64
        /// The entry that the member has proposed, and waits for.
        var entry: (silences: [FailoverCommand.RegionSilence], at: Int64, lead: Int)?
    }

    /// The length of a simulated step in milliseconds.
    private static let step: Int64 = 100

    var random: SplitMix64
    var leader: Int? = 0 { didSet { lead += 1 } }
    var silent: RegionID?
    /// The time of each region's last heartbeat.
    private(set) var lastBeats: [RegionID: Int64] = [:]
    /// The time at which each region became suspect for the first time.
    private(set) var suspected: [RegionID: Int64] = [:]
    private var lead = 0
    private var now: Int64 = 1_000_000
    private var log: FailoverMachine
    private var members: [Member] = []
    private let every: Int64
    /// The member to which each region sends; nil for a random member each time.
    private var hearers: [RegionID: Int?] = [:]

    init(seed: UInt64) {
        random = SplitMix64(seed: seed)
        let configuration = FailoverConfiguration(local: "us", regions: ["us", "eu", "ap"])
        guard let machine = try? FailoverMachine(configuration: configuration, now: Timestamp(milliseconds: now)) else {
            preconditionFailure("a configuration that is refused")
        }
        log = machine
        every = [1000, 2500, 5000].randomElement(using: &random) ?? 1000
        for region in configuration.regions { hearers[region] = [nil, 0, 1, 2].randomElement(using: &random) }
        for _ in 0..<3 {
            let ahead = Int64.random(in: 0...50, using: &random)
            members.append(
                Member(applied: machine, ahead: ahead, nextLook: now + Int64.random(in: 0...937, using: &random))
            )
        }
    }

    /// Simulates some milliseconds.
    mutating func run(for milliseconds: Int64, isStalled: Bool = false) {
        let end = now + milliseconds
        while now < end {
            now += Self.step
            beat()
            for number in members.indices {
                if !isStalled { deliver(number) }
                look(number, isStalled)
            }
        }
    }

    /// Stalls the log for a while; the first command that it accepts afterwards is often another one.
    mutating func stall(for milliseconds: Int64) {
        run(for: milliseconds, isStalled: true)
        if Bool.random(using: &random) { log.advance(to: Timestamp(milliseconds: now)) }
        if Bool.random(using: &random) { leader = Int.random(in: 0...2, using: &random) }
        // Each member reaches the log again at a different time.
        for number in members.indices where members[number].entry != nil {
            members[number].entry?.at = now + Int64.random(in: 0...2000, using: &random)
        }
    }

    private mutating func beat() {
        for region in log.configuration.regions where region != silent && now % every == 0 {
            let hearer = (hearers[region] ?? nil) ?? Int.random(in: 0...2, using: &random)
            members[hearer].heard[region] = now
            lastBeats[region] = now
        }
    }

    /// Adds a member's entry to the log once it has arrived, and lets all members apply it.
    private mutating func deliver(_ number: Int) {
        guard let entry = members[number].entry, entry.at <= now else { return }
        members[number].entry = nil
        members[number].nextLook = now + 937
        // Like the real log, accept a proposal under a leadership only while that leadership lasts.
        guard entry.lead < 0 || entry.lead == lead else { return }
        let time = Timestamp(milliseconds: now + members[number].ahead)
        let silences = entry.silences.map { ($0.region, $0.milliseconds) }
        for event in log.observe(silences: Dictionary(uniqueKeysWithValues: silences), now: time) {
            guard event.kind == .suspect, let region = event.region, suspected[region] == nil else { continue }
            suspected[region] = now
        }
        for member in members.indices { members[member].applied = log }
    }

    private mutating func look(_ number: Int, _ isStalled: Bool) {
        guard members[number].entry == nil, members[number].nextLook <= now else { return }
        members[number].nextLook = now + 937
        let heard = members[number].heard.mapValues { now - $0 }
        let silences = members[number].watch.silencesToReport(
            members[number].applied,
            heard: heard,
            now: max(members[number].applied.time, Timestamp(milliseconds: now + members[number].ahead)),
            isLeading: number == leader
        )
        guard let silences else { return }
        let latency = Int64.random(in: 5...300, using: &random)
        members[number].entry = (silences, now + latency, number == leader ? lead : -1)
    }
}
