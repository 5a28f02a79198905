import Holdfast
import HoldfastBytes
import HoldfastStoreTools
import HoldfastTesting
import ReplayFormat
import ReplayStore
import TestSupport
import Testing

@testable import RaftApply

@Suite("The identities that replicas assign", .throttled) struct NumberingTests {
    /// A log of commands and of an application's appends, whose own time stands still.
    private struct Log {
        static let start: Int64 = 1_700_000_000_000
        var entries: [LogEntry] = []
        private var session = SessionID(index: 0, nonce: 0)
        private var sequence: UInt64 = 0

        init(nonce: UInt64 = 1, version: UInt32 = FailoverCommand.versionMax) {
            openSession(nonce: nonce)
            execute(.raiseVersion(version))
            execute(.configure(Replicas.configuration, limits: nil, force: false, ifEpoch: nil))
        }

        /// The times here and in `write` count from `start`.
        mutating func openSession(nonce: UInt64 = 1, wallTime: Int64 = 0) {
            session = SessionID(index: 0, nonce: nonce)
            sequence = 0
            add(kind: CommandEnvelope.openSession, [UInt8](bigEndian: Self.start + wallTime))
            session = SessionID(index: UInt64(entries.count), nonce: nonce)
        }

        mutating func execute(_ command: FailoverCommand) { add(kind: command.kind, command.encoded()) }

        mutating func write(at time: Int64, to regions: [RegionID] = ["eu"]) {
            add(
                CommittedAppend([.put("k", "v")], to: regions, time: Timestamp(milliseconds: Self.start + time))
                    .encoded()
            )
        }

        private mutating func add(kind: UInt8, _ payload: [UInt8]) {
            let (id, now) = (ProposalID(session: session, sequence: sequence), Timestamp(milliseconds: Self.start))
            add(CommandEnvelope(id: id, respondedBelow: sequence, now: now, kind: kind, payload: payload).encoded())
            sequence += 1
        }

        private mutating func add(_ bytes: [UInt8]) {
            entries.append(LogEntry(index: UInt64(entries.count + 1), command: bytes))
        }

        /// The identities in the queue of "eu", on a member that is restarted after each entry.
        func identities() async throws -> [WriteIdentity] {
            let directory = try TemporaryDirectory()
            for entry in entries {
                let machine = try await FailoverStateMachine.open(at: directory.path, cluster: [7], options: .small)
                _ = try await machine.apply([entry])
                await machine.close()
            }
            let plug = try await Plugs.open(directory.path)
            let identities = try await ReplicatedController(plug).head(of: "eu").map(\.write.identity)
            await plug.close()
            withExtendedLifetime(directory) {}
            return identities
        }
    }

    private func first(at time: Int64) -> UInt64 { UInt64(Log.start + time) * 1024 }

    // MARK: The rules

    @Test("the identities are those of the format", arguments: [(9, "9ec686af8773f88d"), (10, "f231ac3c2e3d9b66")])
    func format(version: UInt32, hash: String) async throws {
        var log = Log(version: version)
        log.write(at: 5, to: ["us", "eu"])
        let origin = RegionID(stringLiteral: "19b936b7-fa7b-fbe6-40a1-bb0eae47d492.x\(hash)")
        #expect(try await log.identities() == [WriteIdentity(origin: origin, incarnation: 0, sequence: first(at: 5))])
    }

    @Test("the numbers are consecutive until a minute passes without a write") func pause() async throws {
        var log = Log()
        for time: Int64 in [5, 60_004, 120_003, 180_003, 180_004] { log.write(at: time) }
        let expected = [first(at: 5), first(at: 5) + 1, first(at: 5) + 2, first(at: 180_003), first(at: 180_003) + 1]
        #expect(try await log.identities().map(\.sequence) == expected)
    }

    @Test("the first write after a session makes the numbers of every origin jump to its own time") func session()
        async throws
    {
        var log = Log()
        for time: Int64 in [5, 20] {
            log.openSession(wallTime: 30_000)
            log.write(at: time)
            log.write(at: time + 1, to: ["eu", "us"])
        }
        log.write(at: 25)
        let identities = try await log.identities()
        #expect(identities.map(\.sequence) == [5, 6, 20, 20].map(first) + [first(at: 20) + 1])
        #expect(Set(identities.map(\.origin)).count == 2 && identities.allSatisfy { $0.incarnation == 0 })
    }

    @Test("an entry without a usable time jumps to the session's", arguments: [-Log.start, 1000 * Log.start])
    func sessionTime(entryTime: Int64) async throws {
        var log = Log()
        log.write(at: entryTime)
        log.openSession(wallTime: 900)
        log.write(at: entryTime)
        #expect(try await log.identities().map(\.sequence) == [0, 900].map(first))
    }

    @Test("the numbers never go back with a clock") func clock() async throws {
        var log = Log()
        log.write(at: 1_000_000)
        log.openSession()
        log.write(at: 5)
        log.write(at: 500_000)
        #expect(try await log.identities().map(\.sequence) == (0..<3).map { first(at: 1_000_000) + $0 })
    }

    @Test("an existing deployment keeps its numbering until the version is raised, and then gets its own origin")
    func upgrade() async throws {
        var identities: [[WriteIdentity]] = []
        for nonce: UInt64 in [1, 2] {
            var log = Log(nonce: nonce, version: 9)
            log.write(at: 5)
            log.openSession(nonce: nonce)
            log.write(at: 100_000)
            log.execute(.raiseVersion(10))
            log.write(at: 100_001)
            identities.append(try await log.identities())
        }
        #expect(identities[0].map(\.sequence) == [first(at: 5), first(at: 5) + 1, first(at: 100_001)])
        #expect(identities[0].prefix(2) == identities[1].prefix(2))
        #expect(identities[0][2].origin != identities[1][2].origin)
    }

    @Test("a store stays valid after more jumps than it remembers")
    func manyJumps() async throws {
        let directory = try TemporaryDirectory()
        let machine = try await FailoverStateMachine.open(at: directory.path, cluster: [7], options: .testing())
        var log = Log()
        _ = try await machine.apply(log.entries)
        for minute in 0...Int64(StoreLimits.seenRangesMax) { log.write(at: 60_000 * minute) }
        _ = try await machine.apply(Array(log.entries.dropFirst(3)))
        await machine.close()
        #expect(try StoreCheck.run(StoreReader.open(machine.store.path), .full).findings.map(\.message) == [])
        withExtendedLifetime(directory) {}
    }

    @Test(
        "empty queues remember 256 ranges from version 11 on, and all while one of them has writes",
        arguments: [10, 11]
    )
    func gaps(version: UInt32) async throws {
        let directory = try TemporaryDirectory()
        let machine = try await FailoverStateMachine.open(at: directory.path, cluster: [7], options: .testing())
        var log = Log(version: version)
        func rows(draining regions: [RegionID], minutes: ClosedRange<Int64>) async throws -> Int {
            for minute in minutes {
                log.write(at: 60_000 * minute, to: ["eu", "ap"])
                for region in regions { log.execute(.drain(region, max: .max)) }
            }
            _ = try await machine.apply(Array(log.entries.dropFirst(Int(machine.applied.index))))
            return try await machine.store.read { (view) throws(HoldfastError) in
                Int(try view.count(.seen(try view.regionRow("eu")?.number ?? 0)))
            }
        }
        #expect(try await rows(draining: ["eu"], minutes: 1...300) == 300)
        // One more row has the floor.
        #expect(try await rows(draining: ["eu", "ap"], minutes: 301...310) == (version == 10 ? 310 : 257))
        await machine.close()
        #expect(try StoreCheck.run(StoreReader.open(machine.store.path), .full).findings.map(\.message) == [])
        withExtendedLifetime(directory) {}
    }

    // MARK: Running plugs

    @Test("the version of a rollback does not depend on the release", arguments: [(10, 11), (11, 11), (12, 12)])
    func rollbackVersion(source: UInt32, expected: UInt32) async throws {
        let cluster = try await HostedPlugs(count: 0)
        let (backup, copy) = (cluster.directory.appending("backup"), cluster.directory.appending("copy"))
        try await cluster.open(0)
        for entry in Log(version: source).entries { cluster[0].apply(entry.command, at: entry.index) }
        try cluster[0].snapshot(to: backup)
        try RaftPlug.copyForRollback(backup, to: copy, epochSeen: 1)
        try cluster[0].restore(from: copy)
        #expect(cluster[0].replica.stateMachine.version == expected)
        await cluster.end()
    }

    @Test("shards that are split from one copy never share an origin", arguments: [false, true])
    func split(isFirstWriteEqual: Bool) async throws {
        let source = try await HostedPlugs(count: 1)
        let (backup, copy) = (source.directory.appending("backup"), source.directory.appending("copy"))
        try source[0].snapshot(to: backup)
        await source.end()
        try RaftPlug.copyForRollback(backup, to: copy, epochSeen: 1)
        var origins: [[RegionID]] = []
        for half in 0..<2 {
            let cluster = try await HostedPlugs(count: 0)
            try await cluster.open(0)
            try cluster[0].restore(from: copy)
            try cluster.commit(isFirstWriteEqual ? "k" : "k\(half)", time: Timestamp(milliseconds: Log.start))
            cluster.connect(0)
            try await ReplicatedController(cluster[0]).append(key: "proposed", value: "v", to: "eu")
            try cluster.commit("later")
            origins.append(try await cluster.writes.map(\.origin))
            await cluster.end()
        }
        // Nothing can tell two entries apart that are equal in everything, but the first session ends that.
        #expect(zip(origins[0], origins[1]).map { $0 == $1 } == [isFirstWriteEqual, false, false])
    }

    /// Queues one write through an entry of the application and one through a controller, and returns their identities.
    private func write(in cluster: HostedPlugs, time: Timestamp?) async throws -> [WriteIdentity] {
        try await until { cluster[0].replica.isLeading }
        try cluster.commit("committed", time: time)
        try await ReplicatedController(cluster[0]).append(key: "proposed", value: "v", to: "eu")
        let identities = try await cluster.writes.suffix(2).map(\.identity)
        await cluster.end()
        return identities
    }

    @Test(
        "clusters with one name have different origins, also if they start from one backup",
        arguments: [false, true]
    )
    func sameName(isFromBackup: Bool) async throws {
        let source = try await HostedPlugs(count: 1)
        let (backup, copy) = (source.directory.appending("backup"), source.directory.appending("copy"))
        try source[0].snapshot(to: backup)
        try RaftPlug.copyForRollback(backup, to: copy, epochSeen: 1)
        var origins = try await write(in: source, time: nil).map(\.origin)
        for _ in 0..<2 {
            let cluster = try await HostedPlugs(count: isFromBackup ? 0 : 1)
            if isFromBackup {
                try await cluster.open(0)
                try cluster[0].restore(from: copy)
                cluster.connect(0)
            }
            origins += try await write(in: cluster, time: nil).map(\.origin)
        }
        #expect(Set(origins).count == 6)
    }

    @Test("no identity is used again after all volumes were restored", arguments: [nil, Timestamp(milliseconds: 0)])
    func restoredVolumes(time: Timestamp?) async throws {
        let backup = try await HostedPlugs(count: 1)
        var identities = try await write(in: backup, time: time)
        for _ in 0..<3 {
            let restored = try await backup.clone()
            try await restored.start(0)
            identities += try await write(in: restored, time: time)
        }
        #expect(Set(identities).count == 8)
        #expect(Set(identities.map(\.origin)).count == 2)
    }
}
