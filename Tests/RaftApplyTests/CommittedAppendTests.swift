import Holdfast
import HoldfastTesting
import ReplayFormat
import ReplayStore
import TestSupport
import Testing

@testable import RaftApply

@Suite("Appends by the application's own entries", .throttled) struct CommittedAppendTests {
    private static let oversized = NewWrite.put(Array(repeating: 1, count: OutstandingWrite.keySizeMax + 1), [])
    private static let hour: Int64 = 3_600_000

    private func puts(_ numbers: ClosedRange<Int>) -> [NewWrite] { numbers.map { .put("\($0)", "value") } }

    private func keys(_ cluster: RollbackCluster) async throws -> [Int] {
        try await cluster.entries.compactMap { Int($0.write.keyText) }
    }

    private func health(_ cluster: RollbackCluster) async throws -> (marked: [RegionID], concerns: [String]) {
        try await cluster.controller.replica.wait(for: .linearizable)
        let health = try await cluster.controller.target.health()
        return (health.regions.filter(\.needsResync).map(\.region), health.concerns)
    }

    private func refusal(_ cluster: RollbackCluster, _ writes: [NewWrite], to regions: [RegionID] = ["eu"])
        -> HoldfastError?
    {
        do throws(HoldfastError) { try cluster.plugs[0].checkAppend(writes, to: regions) } catch { return error }
        return nil
    }

    // MARK: Order and identities

    @Test("each region gets its writes unchanged, in the log's order, and without gaps in their sequences")
    func order() async throws {
        let cluster = try await RollbackCluster()
        var rich = NewWrite.delete("0")
        rich.clock = [1, 2]
        rich.timestamp = Timestamp(milliseconds: -5)
        try cluster.commit([rich], to: ["eu", "us", "eu"])
        for number in 1...30 {
            try cluster.commit(puts(number...number), to: [["us"], ["eu"], ["us", "eu"]][number % 3])
        }
        let writes = try await cluster.entries.map(\.write)
        #expect(try await keys(cluster) == [0] + (1...30).filter { $0 % 3 != 0 })
        #expect([writes[0]] == NewWrite.numbered([rich], from: writes[0].identity))
        let streams = Dictionary(grouping: writes, by: \.origin).values.map { $0.map(\.sequence) }
        #expect(streams.count == 2)
        for sequences in streams { #expect(zip(sequences, sequences.dropFirst()).allSatisfy { $0 + 1 == $1 }) }
        #expect(try await cluster.controller.head(of: "us", .linearizable).first?.write == writes[0])
        #expect(try await cluster.end())
    }

    @Test("a repeated call has no effect, and a different call with the same index throws") func repetition()
        async throws
    {
        let cluster = try await RollbackCluster()
        let time = Timestamp(milliseconds: 1)
        try cluster.withNextIndex { index in
            for plug in cluster.plugs {
                for _ in 0..<2 { try plug.apply(appending: puts(1...2), to: ["eu"], at: index, time: time) }
                for wrong in [0, index] {
                    let error = #expect(throws: HoldfastError.self) {
                        try plug.apply(appending: puts(3...3), to: ["eu"], at: wrong, time: time)
                    }
                    #expect(error?.field == "index")
                }
            }
        }
        #expect(try await keys(cluster) == [1, 2])
        #expect(try await cluster.end())
    }

    @Test("no identity is used again after a rollback, or in a cluster that is created again") func reuse() async throws
    {
        let (cluster, again) = (try await RollbackCluster(), try await RollbackCluster())
        var time = cluster.plugs[0].replica.stateMachine.time.advanced(by: Self.hour)
        try cluster.commit(puts(0...0), time: time)
        let backup = try cluster.backUp()
        var identities: Set<WriteIdentity> = []
        for (number, target) in [cluster, cluster, cluster, again].enumerated() {
            time = time.advanced(by: 1000)
            try target.commit(puts(1...3), time: time)
            identities.formUnion(try await target.entries.map(\.write.identity))
            #expect(identities.count == 1 + 3 * (number + 1))
            // Each member makes its own copy.
            try cluster.betweenEntries {
                for plug in cluster.plugs { try plug.restore(from: try cluster.copy(backup)) }
            }
        }
        #expect(try await again.end())
        for plug in cluster.plugs { await plug.close() }
    }

    @Test("the bytes whose hash a store keeps are those of the format") func format() {
        var write = NewWrite.put("k", "v")
        write.timestamp = Timestamp(milliseconds: 9)
        write.clock = [7]
        let time = Timestamp(milliseconds: 1 << 42)
        let bytes = CommittedAppend([write, .delete("k")], to: ["us", "eu"], time: time).encoded()
        let id = ProposalID(session: SessionID(index: 0, nonce: 0), sequence: 0)
        let regions: [UInt8] = [2, 2, 101, 117, 2, 117, 115]
        let writes: [UInt8] = [0, 1, 0, 0, 0, 0, 0, 0, 0, 9, 1, 107, 1, 118, 1, 7, 1, 0, 1, 107, 0, 0]
        #expect(
            bytes == CommandEnvelope(id: id, respondedBelow: 0, now: time, kind: 3, payload: regions + writes).encoded()
        )
    }

    @Test("an append is applied although no entry and no read follows it") func lastEntry() async throws {
        let directory = try TemporaryDirectory()
        let plug = try await Plugs.open(directory.appending("state"))
        for index in 1...2 as ClosedRange<UInt64> {
            try plug.apply(appending: puts(1...1), to: ["eu"], at: index, time: Timestamp(milliseconds: 1))
            try await until { plug.durableIndex == index }
        }
        await plug.close()
        withExtendedLifetime(directory) {}
    }

    // MARK: Time and limits

    @Test("the times of entries, which need not have the log's order, do not decide which write is newer")
    func newerWrite() async throws {
        let cluster = try await RollbackCluster()
        let time = cluster.plugs[0].replica.stateMachine.time.advanced(by: Self.hour)
        try cluster.commit([.put("k", "old")], time: time.advanced(by: 5))
        try cluster.commit([.put("k", "new")], time: time)
        let entries = try await cluster.entries
        let new = WriteAge(entries[1], in: 1, from: nil, hasOrderedTimes: true)
        for (queue, order) in [(UInt32(1), WriteOrder.older), (2, .unknown)] {
            #expect(WriteAge(entries[0], in: queue, from: nil, hasOrderedTimes: true).order(to: new) == order)
        }
        #expect(try await cluster.end())
    }

    @Test("an entry's time neither moves the log's time nor makes a write expire") func time() async throws {
        let cluster = try await RollbackCluster()
        let limits = QueueLimits(ageMaxMilliseconds: UInt64(Self.hour), overflow: .dropOldest)
        try await cluster.controller.setLimits(limits, for: "eu")
        let future = try cluster.plugs[0].checkAppend([], to: ["eu"]).advanced(by: 24 * Self.hour)
        try cluster.commit(puts(1...1), time: Timestamp(milliseconds: 0))
        #expect(try await keys(cluster) == [1])
        try cluster.commit(puts(2...2), time: future)
        #expect(try await keys(cluster) == [1, 2])
        #expect(try await cluster.entries.last?.enqueuedAt == future)
        #expect(cluster.plugs[1].replica.stateMachine.time < future)
        try cluster.commit(puts(3...3), time: Timestamp(milliseconds: 1000 * future.milliseconds))
        #expect(try await cluster.entries[2].enqueuedAt < future)
        #expect(try await cluster.end())
    }

    @Test(
        "at a limit, the check refuses, and a committed write is queued nevertheless",
        arguments: ["entries", "bytes", "total.entries"]
    )
    func reject(limit: String) async throws {
        let cluster = try await RollbackCluster()
        let limits = ["entries": QueueLimits(entriesMax: 5), "bytes": QueueLimits(bytesMax: 30)]
        try await cluster.controller.setLimits(limits[limit] ?? QueueLimits(sharePercent: 100), for: "eu")
        if limits[limit] == nil { try await cluster.controller.setTotalLimits(TotalLimits(entriesMax: 5)) }
        try cluster.commit(puts(1...2))
        // The check must also count the writes that wait to be applied.
        let pause = await cluster.plugs[0].engine.applier.queue.pause()
        for number in 3...9 {
            #expect(refusal(cluster, puts(number...number))?.field == (number > 5 ? limit : nil))
            try cluster.commit(puts(number...number))
        }
        pause?.resume()
        #expect(try await keys(cluster) == Array(1...9))
        #expect(try await health(cluster).marked == [])
        try await cluster.controller.acknowledge("eu", through: 5)
        #expect(refusal(cluster, puts(1...1)) == nil && refusal(cluster, puts(1...2))?.code == .full)
        #expect(try await cluster.end())
    }

    @Test("dropOldest keeps the newest writes, and marks the region") func dropOldest() async throws {
        let cluster = try await RollbackCluster()
        try await cluster.controller.setLimits(QueueLimits(entriesMax: 3, overflow: .dropOldest), for: "eu")
        for number in 1...9 {
            #expect(refusal(cluster, puts(number...number)) == nil)
            try cluster.commit(puts(number...number), to: ["us", "eu"])
        }
        #expect(refusal(cluster, puts(1...4))?.code == .full)
        #expect(try await keys(cluster) == [7, 8, 9])
        #expect(try await health(cluster).marked == ["eu"])
        #expect(try await cluster.end())
    }

    // MARK: Writes that cannot be queued

    @Test("an oversized write marks its regions, and the entry's other writes are queued") func tooLarge() async throws
    {
        let cluster = try await RollbackCluster()
        #expect(refusal(cluster, [Self.oversized])?.code == .tooLarge)
        try cluster.commit(puts(1...1) + [Self.oversized] + puts(2...2))
        #expect(try await keys(cluster) == [1, 2])
        let (marked, concerns) = try await health(cluster)
        #expect(marked == ["eu"] && concerns.count == 1)
        #expect(concerns.first?.hasPrefix("1 committed write was not queued for 'eu'") == true)
        #expect(cluster.logged.count("Committed writes could not be queued") == 2)
        try await cluster.controller.clearResync("eu")
        #expect(try await health(cluster) == ([], []))
        #expect(try await cluster.end())
    }

    @Test("writes for a region that is not configured are recorded, and mark it when it is added")
    func unknownRegion() async throws {
        let cluster = try await RollbackCluster(configures: false)
        #expect(refusal(cluster, puts(1...1))?.code == .notConfigured)
        try cluster.commit(puts(1...2))
        try await cluster.controller.configure(Replicas.configuration)
        #expect(refusal(cluster, puts(3...3), to: ["eu", "ue"])?.code == .unknownRegion)
        for number in 3...5 { try cluster.commit(puts(number...number), to: ["eu", "ue"]) }
        #expect(try await keys(cluster) == [3, 4, 5])
        #expect(try await health(cluster).marked == ["eu"])

        let wiped = try await Plugs.open(cluster.directory.appending("wiped"))
        try wiped.restore(from: try cluster.backUp())
        let records = wiped.replica.stateMachine.holder.published.unqueued.map {
            "\($0.region) \($0.count) \($0.reason)"
        }
        #expect(records == ["eu 2 notConfigured", "ue 3 unknownRegion"])
        await wiped.close()

        try await cluster.controller.clearResync("ue")
        #expect(try await health(cluster).concerns.count == 1)
        let again = await #expect(throws: HoldfastError.self) { try await cluster.controller.clearResync("ue") }
        #expect(again?.code == .unknownRegion)
        #expect(try await cluster.end())
    }

    // MARK: Equal states

    @Test("a member that began in the middle of the log stops at another's report", arguments: [false, true])
    func emptyMember(hasAppended: Bool) async throws {
        let cluster = try await RollbackCluster()
        let empty = try await Plugs.open(cluster.directory.appending("empty"))
        let writes = hasAppended ? puts(1...1) : []
        try empty.apply(appending: writes, to: ["eu"], at: 1_000_000, time: Timestamp(milliseconds: 1))
        try empty.sync()
        let report = cluster.plugs[0].replica.makeReport(StoreStatus(synced: 1_000_000))
        empty.apply(Note.report(report, leads: false).encoded(), at: 1_000_001)
        let error = #expect(throws: HoldfastError.self) { try empty.sync() }
        #expect(error?.code == .needsSnapshot)
        await empty.close()
        #expect(try await cluster.end())
    }

    @Test("the snapshot of a member that began in the middle of the log erases no queues") func emptySnapshot()
        async throws
    {
        let cluster = try await RollbackCluster()
        try cluster.commit(puts(1...2))
        let (empty, path) = (try await Plugs.open(cluster.directory.appending("empty")), cluster.newPath())
        try empty.apply(appending: puts(3...3), to: ["eu"], at: 1_000_000, time: Timestamp(milliseconds: 1))
        try empty.snapshot(to: path)
        await empty.close()
        try #require(throws: HoldfastError.self) { try cluster.plugs[1].restore(from: path) }
        #expect(try await keys(cluster) == [1, 2])
        #expect(try await cluster.end())
    }

    @Test(
        "the digests find a member that has missed a call, without any other client",
        arguments: Rounds.quarter([0, 1])
    )
    func missedCall(member: Int) async throws {
        let cluster = try await RollbackCluster()
        try cluster.withNextIndex { index in
            let time = Timestamp(milliseconds: 1)
            try cluster.plugs[1 - member].apply(appending: puts(0...0), to: ["eu"], at: index, time: time)
        }
        try await until {
            cluster.plugs.contains { $0.replica.stateMachine.failure?.code == .digestMismatch }
        } step: {
            for _ in 0..<50 { try? cluster.commit(puts(1...1)) }
        }
        for plug in cluster.plugs { await plug.close() }
    }

    @Test("the state does not depend on how entries are grouped", arguments: Rounds.seeds(3, thorough: 200))
    func grouping(seed: UInt64) async throws {
        var random = SplitMix64(seed: seed)
        let entries = Self.randomLog(&random)
        let directory = try TemporaryDirectory()
        var digests: Set<String> = []
        for size in [1, 7, entries.count] {
            let path = directory.appending("\(size)")
            let machine = try await FailoverStateMachine.open(at: path, cluster: [7], options: .small)
            for start in stride(from: 0, to: entries.count, by: size) {
                _ = try await machine.apply(Array(entries[start...].prefix(size)))
            }
            #expect(try await machine.statistics().contains { $0.needsResync })
            digests.insert(try await machine.digest().digest)
            await machine.close()
        }
        #expect(digests.count == 1)
    }

    /// Appends with unordered times, between commands whose effects depend on the queues' sizes and ages.
    private static func randomLog(_ random: inout SplitMix64) -> [LogEntry] {
        var entries: [LogEntry] = []
        var (now, sequence) = (Timestamp(milliseconds: 1_000_000), UInt64(0))
        func add(_ bytes: [UInt8]) { entries.append(LogEntry(index: UInt64(entries.count + 1), command: bytes)) }
        func add(kind: UInt8, _ payload: [UInt8]) {
            let id = ProposalID(session: SessionID(index: min(sequence, 1), nonce: 1), sequence: sequence)
            add(CommandEnvelope(id: id, respondedBelow: sequence, now: now, kind: kind, payload: payload).encoded())
            sequence += 1
        }
        func execute(_ command: FailoverCommand) { add(kind: command.kind, command.encoded()) }
        func number(_ range: ClosedRange<UInt64>) -> UInt64 { UInt64.random(in: range, using: &random) }

        add(kind: CommandEnvelope.openSession, [])
        execute(.raiseVersion(FailoverCommand.versionMax))
        execute(.configure(Replicas.configuration, limits: nil, force: false, ifEpoch: nil))
        execute(.setLimits("eu", QueueLimits(ageMaxMilliseconds: 100, overflow: .dropOldest)))
        execute(.setLimits("us", QueueLimits(bytesMax: number(200...3000), overflow: .dropOldest)))
        for step in 0..<400 {
            now = now.advanced(by: 10)
            let region: RegionID = number(0...1) == 0 ? "us" : "eu"
            switch number(0...19) {
            case 0, 1: execute(.drain(region, max: UInt32(number(1...3))))
            case 2: execute(.observe([]))
            case 3:
                let write = Replicas.write(UInt64(step))
                execute(
                    ReplicatedController.command(appending: [write], to: [region], ifEpoch: nil, now: now, level: 1)
                )
            case 4 where step > 300: execute(.setTotalLimits(TotalLimits(bytesMax: number(500...5000))))
            default:
                let write = NewWrite.put("\(step)", String(repeating: "v", count: Int(number(0...99))))
                let time = now.advanced(by: number(0...3) == 0 ? 500 : 0)
                add(CommittedAppend([write], to: [region, "eu"], time: time).encoded())
            }
        }
        return entries
    }
}
