import Foundation
import Holdfast
import HoldfastStoreTools
import HoldfastTesting
import RaftApply
import RegionFailover
import ReplayFormat
import TestSupport
import Testing

@testable import HoldfastCore
@testable import HoldfastDatabase
@testable import HoldfastReceiver
@testable import ReplayStore

/// Makes the stores of a new set of fixtures, with a clock that moves only on request.
struct FixtureMaker {
    let directory: TemporaryDirectory
    let time = ManualTime(wallMilliseconds: 1_700_000_000_000)
    static let options = StoreOptions.testing()
    static let regions: [RegionID] = ["us", "eu", "ap", "sa"]

    init() throws { directory = try TemporaryDirectory() }

    private func keep(_ name: String, _ path: String) throws {
        try Fixture(version: Fixture.current, name: name).keep(path)
    }

    private func create(
        _ name: String,
        _ configuration: FailoverConfiguration? = nil,
        limits: QueueLimits = .unlimited
    ) async throws -> RegionFailoverController {
        try await RegionFailoverController.create(
            at: directory.appending(name),
            configuration: configuration ?? FailoverConfiguration(local: "us", regions: Self.regions),
            limits: limits,
            options: Self.options,
            time: time
        )
    }

    private func open(_ name: String) async throws -> RegionFailoverController {
        try await RegionFailoverController.open(at: directory.appending(name), options: Self.options, time: time)
    }

    /// A write whose shape depends on its sequence.
    static func write(_ sequence: UInt64, origin: RegionID = "us", incarnation: UInt64 = 1) -> OutstandingWrite {
        var random = SplitMix64(seed: sequence)
        let noise = (0..<40).map { _ in UInt8.random(in: 0...255, using: &random) }
        return OutstandingWrite(
            origin: origin,
            incarnation: incarnation,
            sequence: sequence,
            key: sequence % 5 == 0 ? [0, 255, UInt8(truncatingIfNeeded: sequence)] : Array("key \(sequence % 4)".utf8),
            value: sequence % 3 == 0 ? noise : Array(String(repeating: "value \(sequence) ", count: 6).utf8),
            kind: sequence % 7 == 0 ? .delete : .put,
            timestamp: sequence % 2 == 0 ? Timestamp(milliseconds: Int64(sequence) * 1000) : nil,
            clock: sequence % 4 == 0 ? Array("clock".utf8) : []
        )
    }

    private func writes(_ range: ClosedRange<UInt64>, origin: RegionID = "us") -> [OutstandingWrite] {
        range.map { Self.write($0, origin: origin) }
    }

    // MARK: The stores

    /// Every fixture of a set, one after another.
    func makeAll() async throws {
        await (try await create("empty")).close()
        try keep("empty", directory.appending("empty"))
        try await makeQueues()
        try await makeLeft()
        try await makeRemoved()
        try await makeRequeued()
        try await makeReadded()
        try await makeFailover()
        try await makeHistory()
        try await makeLeases()
        try await makePromoted()
        try await makeDelivered()
        try await makeWAL()
        try await makeUnclean()
        for name in ["journal", "journal-marked"] { try await makeJournal(name) }
        try await makeRefused()
        try await makePlug()
        try await makeLedgers()
    }

    /// Keeps what a service of a release leaves of its store: after closing it, and after a kill.
    func makeReleased(_ release: String) throws {
        let (closed, killed) = (directory.appending("closed"), directory.appending("killed"))
        try #require(try Service(closed).close())
        try Service(killed).kill()
        try keep("release-\(release)-closed", closed)
        try keep("release-\(release)-killed", killed)
    }

    /// Makes a store with blocks of every kind, limits, shares, pauses and settings, and a backup of it.
    private func makeQueues() async throws {
        let first = try await create("queues", limits: QueueLimits(entriesMax: 5000))
        // A frame that zstd makes shorter, one that it does not, one with skipped entries, a large value, an extreme
        // one.
        for start in stride(from: 1 as UInt64, through: 801, by: 200) {
            try await first.append(writes(start...(start + 199)), to: ["eu", "ap"])
        }
        let noise = writes(2001...2001).map { write in
            var noisy = write
            var random = SplitMix64(seed: 1)
            noisy.value = (0..<6000).map { _ in UInt8.random(in: 0...255, using: &random) }
            return noisy
        }
        try await first.append(noise, to: "eu")
        await first.close()
        var rewriting = Rewriting()
        rewriting.trainsDictionary = true
        let compacted = try StoreCompact.copy(
            from: directory.appending("queues"),
            to: directory.appending("trained"),
            rewriting
        )
        #expect(compacted.entries > 0)
        let second = try await open("trained")
        time.advance(milliseconds: 1000)
        try await second.acknowledge("eu", through: 993)
        try await second.acknowledge("ap", through: 994)
        try await second.append(writes(995...1010) + writes(1...3, origin: "sa"), to: ["eu", "ap"])
        try await second.append(writes(998...1000) + writes(4...5, origin: "sa"), to: "sa")
        let large = OutstandingWrite(
            origin: "us",
            incarnation: .max,
            sequence: .max,
            key: [],
            value: noise[0].value,
            timestamp: Timestamp(milliseconds: .min),
            clock: [0]
        )
        try await second.append([large], to: "eu")
        try await second.append(
            [OutstandingWrite(origin: "us", incarnation: 0, sequence: 0, key: "", value: "")],
            to: "us"
        )
        let limits = QueueLimits(
            entriesMax: 4000,
            bytesMax: 1 << 30,
            ageMaxMilliseconds: 86_400_000,
            overflow: .dropOldest,
            sharePercent: 40
        )
        _ = try await second.setLimits(limits, for: "eu")
        try await second.setTotalLimits(TotalLimits(entriesMax: 100_000, bytesMax: 1 << 40))
        let settings = ReplaySettings(
            batchEntriesMax: 17,
            batchBytesMax: 4096,
            entriesPerSecondMax: 100,
            bytesPerSecondMax: 1 << 20,
            timeoutMilliseconds: 1234,
            backoffBaseMilliseconds: 5,
            backoffMaxMilliseconds: 6789,
            attemptsMax: 3,
            exhaustion: .parkKey
        )
        try await second.setReplaySettings(settings, for: "eu")
        try await second.setReplaySettings(ReplaySettings(exhaustion: .park), for: "ap")
        try await second.setReplaySettings(.standard, for: "sa")
        _ = try await second.pause("eu", reason: "h\u{e9}", until: Timestamp(milliseconds: 9_999_999_999_999))
        _ = try await second.pause("ap")
        await second.close()
        try keep("queues", directory.appending("trained"))
        _ = try StoreBackup.make(
            of: directory.appending("trained"),
            at: directory.appending("backup"),
            time: Timestamp(milliseconds: time.wallMilliseconds)
        )
        try keep("backup", directory.appending("backup"))
    }

    /// Makes entries that leave in every possible way: acknowledged, drained, dropped, expired, dead, damaged, missing,
    /// removed.
    private func makeLeft() async throws {
        let first = try await create("left")
        try await first.append(writes(1...10), to: ["eu", "ap", "sa"])
        for block in stride(from: 11 as UInt64, through: 71, by: 10) {
            try await first.append(writes(block...(block + 9)), to: "eu")
        }
        await first.close()
        // Damage the third block, and remove the fifth.
        try damage("left", block: 21)
        let second = try await open("left")
        time.advance(milliseconds: 500)
        try await second.store.transact { (transaction) throws(HoldfastError) in
            try transaction.delete(Key.number(41), in: .queue(try transaction.queue("eu").row.number))
        }
        _ = try await second.acknowledge("eu", through: 15)
        for try await batch in second.batches(for: "eu", entriesMax: 10) {
            try await batch.acknowledge()
            if batch.entries.contains(where: { $0.position > 55 }) { break }
        }
        let now = Timestamp(milliseconds: time.wallMilliseconds)
        try await park(on: second, region: "eu", position: 62, cause: .attempts, reason: "refused: n\u{f8}", now: now)
        try await park(on: second, region: "eu", position: 64, cause: .key, reason: "", now: now)
        _ = try await second.drain("ap", max: 4)
        // Of three dead letters, one is queued again, one is dropped and one stays.
        for position in 5...7 as ClosedRange<UInt64> {
            try await park(
                on: second,
                region: "ap",
                position: position,
                cause: .attempts,
                reason: String(repeating: "r", count: 1024),
                now: now
            )
        }
        _ = try await second.retryDeadLetters("ap", .positions([5]), force: true)
        _ = try await second.dropDeadLetters("ap", .positions([6]))
        // Entries that a limit drops, and entries that expire.
        try await second.append(writes(101...130), to: "sa")
        _ = try await second.setLimits(QueueLimits(entriesMax: 30, overflow: .dropOldest), for: "sa")
        try await second.append(writes(131...135), to: "sa")
        _ = try await second.setLimits(
            QueueLimits(entriesMax: 30, ageMaxMilliseconds: 5000, overflow: .dropOldest),
            for: "sa"
        )
        time.advance(milliseconds: 6000)
        try await second.append(writes(141...150), to: ["us", "sa"])
        _ = try await second.tick()
        // Remove a region with entries by force, and add a new one: the number of the removed queue is not used again.
        var configuration = second.configuration
        configuration.regions = ["us", "eu", "ap", "sa", "af"]
        _ = try await second.configure(configuration)
        try await second.append(writes(1...3), to: "af")
        configuration.regions = ["us", "eu", "ap", "sa"]
        _ = try await second.configure(configuration, force: true)
        try await makeFloor(second)
        await second.close()
        try keep("left", directory.appending("left"))
    }

    /// Makes gaps that an operator has cut: inside a block, across two, and at the end of a queue.
    private func makeRemoved() async throws {
        let controller = try await create("removed")
        for start in [1, 21] as [UInt64] { try await controller.append(writes(start...(start + 19)), to: "eu") }
        let queue = try await controller.store.statistics(of: "eu").queue
        _ = try await controller.commit(.remove(.move, [2], of: "eu", queue: queue))
        _ = try await controller.commit(.remove(.drop, [5, 20, 21, 40], of: "eu", queue: queue))
        _ = try await controller.commit(.remove(.park, [9, 12, 30], of: "eu", queue: queue))
        _ = try await controller.retryDeadLetters("eu", .positions([9]), force: true)
        _ = try await controller.dropDeadLetters("eu", .positions([12]))
        _ = try await controller.commit(.remove(.drop, [41], of: "eu", queue: queue))
        await controller.close()
        try keep("removed", directory.appending("removed"))
    }

    /// Moves two entries past one that stays, and retries a dead letter.
    private func makeRequeued() async throws {
        let controller = try await create("requeued")
        try await controller.append(writes(1...4), to: "eu")
        let (source, target) = (
            try await controller.store.statistics(of: "eu").queue, try await controller.store.statistics(of: "us").queue
        )
        let requeue = Requeue(
            receipt: MoveReceipt(queue: target, source: "a#1 2", through: 3),
            sources: [Requeue.Source(Provenance(queue: source, position: 2, isFirst: true), count: 2)]
        )
        _ = try await LocalQueues(controller).append(writes(2...3), to: ["us"], as: requeue, ifEpoch: nil)
        let intent = Removal.Intent(
            .move,
            "eu",
            queue: source,
            positions: 1...3,
            target: "us",
            cause: LeadCause(by: "a test")
        )
        _ = try await controller.commit(.remove(RemovalStep(intent, [2...3], isSelective: true)))
        _ = try await controller.commit(.remove(.park, [1], of: "eu", queue: source))
        _ = try await controller.retryDeadLetters("eu", .all, force: true)
        await controller.close()
        try keep("requeued", directory.appending("requeued"))
    }

    /// Continues with the store of ``makeRequeued()``: adds a region again, and queues writes that were exported.
    private func makeReadded() async throws {
        let controller = try await open("requeued")
        try await controller.append(writes(1...3), to: "sa")
        try await controller.acknowledge("sa", through: 3)
        var configuration = controller.configuration
        for regions in [["us", "eu", "ap"], Self.regions] {
            configuration.regions = regions
            _ = try await controller.configure(configuration)
        }
        // Release 1.2.0 records this for an entry that was exported from the region "sa".
        var source = Provenance(store: StoreID(high: 0, low: 0), queue: 0x8FF0_6FDD, position: 2, isFirst: false)
        source.time = Timestamp(milliseconds: 5000)
        let requeue = Requeue(sources: [Requeue.Source(source, count: 2)])
        _ = try await LocalQueues(controller).append(writes(2...4), to: ["sa"], as: requeue, ifEpoch: nil)
        await controller.close()
        try keep("readded", directory.appending("requeued"))
    }

    /// Appends from seventeen incarnations, so that the first is forgotten and becomes the floor.
    private func makeFloor(_ controller: RegionFailoverController) async throws {
        for incarnation in 1...17 as ClosedRange<UInt64> {
            let write = Self.write(3, origin: "sa", incarnation: incarnation)
            try await controller.append([write], to: "us")
        }
    }

    private func park(
        on controller: RegionFailoverController,
        region: RegionID,
        position: UInt64,
        cause: DeadRow.Cause,
        reason: String,
        now: Timestamp
    ) async throws {
        _ = try await controller.acknowledge(region, through: position - 1)
        try await controller.store.transact { (transaction) throws(HoldfastError) in
            let queue = try transaction.queue(region).row.number
            let positions = position...position
            let attempts: UInt32 = cause == .attempts ? 3 : 0
            _ = try transaction.park(
                ParkedEntries(
                    queue: queue,
                    positions: positions,
                    cause: cause,
                    attempts: attempts,
                    reason: reason
                ),
                of: region,
                now: now
            )
        }
    }

    /// Flips a bit in each copy of the block that begins at a position.
    private func damage(_ name: String, block: UInt64) throws {
        let file = URL(fileURLWithPath: directory.appending(name) + "/data.mdb")
        var bytes = try Data(contentsOf: file)
        let key = Data((0..<8).reversed().map { UInt8(truncatingIfNeeded: block >> (8 * UInt64($0))) })
        var start = bytes.startIndex
        while let place = bytes.range(of: key + [1], in: start..<bytes.endIndex) {
            bytes[place.lowerBound + 70] ^= 4
            start = place.upperBound
        }
        try #require(start > bytes.startIndex)
        try bytes.write(to: file)
    }

    /// Makes roles and states of two failovers: a demoted primary that is back, one that is not, and a promoted
    /// secondary.
    private func makeFailover() async throws {
        let configuration = FailoverConfiguration(
            local: "us",
            regions: Self.regions,
            tiers: [["eu"], ["ap", "sa"]],
            suspectAfterMilliseconds: 1000,
            historyCapacity: 100,
            detectorPauseAfterMilliseconds: 60_000,
            automaticFailover: true
        )
        let controller = try await create("failover", configuration)
        try await controller.append(writes(1...20), to: ["us", "ap"])
        _ = try await controller.tick()
        time.advance(milliseconds: 400)
        for region in ["us", "eu", "ap"] as [RegionID] { _ = try await controller.heartbeat(region) }
        time.advance(milliseconds: 800)
        _ = try await controller.tick()
        _ = try await controller.demoteAndPromote("us", ifEpoch: 1)
        for region in ["us", "eu", "ap"] as [RegionID] { _ = try await controller.heartbeat(region) }
        _ = try await controller.tick()
        // The new primary fails too, and stays away.
        _ = try await controller.demoteAndPromote("eu", ifEpoch: 2)
        await controller.close()
        try keep("failover", directory.appending("failover"))
    }

    /// Makes a store with leases, whose process has ended during a handover, and restores it in a later epoch.
    private func makeLeases() async throws {
        var configuration = FailoverConfiguration(local: "us", regions: Self.regions)
        configuration.leaseMilliseconds = 2000
        let controller = try await create("leases", configuration)
        try await controller.append(writes(1...3), to: "eu")
        _ = try await controller.commit(.closing(.handover(to: "eu", withinMilliseconds: 5000, ifEpoch: 1)))
        await controller.close()
        try keep("leases", directory.appending("leases"))
        let restored = directory.appending("restored")
        _ = try StoreBackup.restore(directory.appending("leases"), to: restored, as: .random(), epochSeen: 3)
        try keep("restored", restored)
    }

    /// Makes a store with a program's declared settings, whose new primary has a backlog, a lease and an outbox.
    private func makePromoted() async throws {
        let controller = try await RegionFailoverController.openOrCreate(
            at: directory.appending("promoted"),
            configuration: FailoverConfiguration(local: "us", regions: Self.regions),
            options: Self.options,
            time: time
        )
        try await controller.append(writes(1...3), to: "eu")
        try await controller.demoteAndPromote("us", to: "eu")
        for command in [FailoverCommand.heartbeat("ap"), .recordKeeper("eu"), .recordOutbox("eu")] {
            _ = try await controller.commit(command)
        }
        await controller.close()
        try keep("promoted", directory.appending("promoted"))
    }

    /// Makes a store with every form of boundaries, both settings for receipts, and a full record of deliveries.
    private func makeDelivered() async throws {
        let controller = try await RegionFailoverController.create(
            at: directory.appending("delivered"),
            configuration: FailoverConfiguration(local: "us", regions: Self.regions),
            options: Self.options,
            time: time
        )
        var combined = writes(1...5)
        combined[2].endsAppend = true
        try await controller.append(combined, to: "eu")
        try await controller.append(writes(6...265), to: "eu")
        for (region, receipts) in [("eu", .required), ("ap", .off)] as [(RegionID, ReplaySettings.Receipts)] {
            var settings = ReplaySettings()
            settings.receipts = receipts
            try await controller.setReplaySettings(settings, for: region)
        }
        let queue = try await controller.store.statistics(of: "eu").queue
        var batch = SentBatch(queue: queue, entries: 2, goneBefore: 0)
        batch.report = DeliveryReport(confirmed: combined[2].identity, resyncs: 0, address: 7, heldBackAt: nil)
        for command in [
            FailoverCommand.park(
                "eu",
                ParkedEntries(queue: queue, positions: 1...1, cause: .attempts, attempts: 1, reason: "")
            ),
            .acknowledge("eu", through: 3, batch: batch, ifEpoch: nil),
            .recordFailure("eu", DeliveryRecord.Failure(position: 4, at: controller.now, text: "status 422")),
            .identifyOutbox("eu", OutboxIdentity(cluster: 7, nonce: 1)),
            .identifyOutbox("eu", OutboxIdentity(cluster: 7, nonce: 2)), .markResync("eu"),
        ] {
            _ = try await controller.commit(command)
        }
        await controller.close()
        try keep("delivered", directory.appending("delivered"))
    }

    /// Relays a late write of an outbox, and then starts a write-ahead log with one entry and one diverged database.
    private func makeWAL() async throws {
        let controller = try await create("wal")
        let queues = LocalQueues(controller)
        try await queues.append(fromOutbox: [Self.write(2, origin: "eu")], to: ["us"], commutes: true)
        try await controller.acknowledge("us", through: 1)
        _ = try await controller.commit(.wal(.start(nonce: 1)))
        let log = try #require(try await queues.read { (view) throws(HoldfastError) in try view.wal() }).id
        let cursor = DatabaseCursor(deployment: 7, log: log, position: WALPosition(index: 5, tag: 6))
        for region in Self.regions {
            _ = try await controller.commit(
                .wal(.claimed(region, log: log, region == "sa" ? DatabaseCursor(log: log) : cursor))
            )
        }
        let entry = WALEntry(
            .put("key", "value"),
            request: "request",
            origin: "us",
            after: cursor,
            at: time.wallMilliseconds
        )
        let append = WALCommand.Append(
            region: "us",
            log: log,
            base: entry.parent,
            head: entry.position,
            fence: 0,
            raisesFence: true
        )
        _ = try await LocalLink(controller).append(append, [entry])
        await controller.close()
        try keep("wal", directory.appending("wal"))
        let reopened = try await open("wal")
        _ = try await reopened.commit(.wal(.compared(.example)))
        await reopened.close()
        try keep("wal-compared", directory.appending("wal"))
    }

    /// Writes a row for every kind of event.
    private func makeHistory() async throws {
        let controller = try await create("history")
        let at = Timestamp(milliseconds: time.wallMilliseconds)
        let pending = QueueSummary(
            entries: 5,
            bytes: 600,
            oldestMilliseconds: 70,
            dead: 8,
            needsResync: true,
            isPaused: true
        )
        let kinds: [FailoverEvent.Kind] = [
            .suspect, .failed, .recovering, .healthy, .demoted(epoch: 2),
            .promoted(replaced: "us", epoch: 3, pending: pending), .replayed(entries: 9), .readmitted(forced: false),
            .readmitted(forced: true), .switchedOver(replaced: "eu", epoch: 4, pending: .empty), .paused, .resumed,
            .resyncNeeded, .resyncCleared,
        ]
        let events =
            kinds.map { FailoverEvent(kind: $0, at: at, region: "eu") } + [
                FailoverEvent(kind: .configured(added: ["ap", "sa"], removed: ["af"]), at: at),
                FailoverEvent(kind: .detectorPaused, at: at),
            ]
        try await controller.store.transact { (transaction) throws(HoldfastError) in try transaction.record(events) }
        await controller.close()
        try keep("history", directory.appending("history"))
    }

    /// Keeps the files of a store that was never closed, as a killed process leaves them.
    private func makeUnclean() async throws {
        let controller = try await create("killed")
        try await controller.append(writes(1...50), to: ["eu", "ap"])
        time.advance(milliseconds: 10)
        _ = try await controller.acknowledge("eu", through: 25)
        _ = try await controller.heartbeat("eu")
        try keep("unclean", directory.appending("killed"))
        await controller.close()
    }

    /// Makes the same with a journal, which contains most of the store.
    private func makeJournal(_ name: String) async throws {
        var options = Self.options
        options.transactionsBeforeJournal = 0
        let controller = try await RegionFailoverController.create(
            at: directory.appending(name),
            configuration: FailoverConfiguration(local: "us", regions: Self.regions),
            options: options,
            time: time
        )
        for sequence in 1...40 as ClosedRange<UInt64> {
            time.advance(milliseconds: 10)
            try await controller.append([Self.write(sequence)], to: sequence % 3 == 0 ? ["eu", "ap"] : ["eu"])
        }
        try await controller.append(writes(41...700), to: "ap")
        _ = try await controller.acknowledge("eu", through: 25)
        try await park(
            on: controller,
            region: "eu",
            position: 26,
            cause: .attempts,
            reason: "refused",
            now: controller.now
        )
        try keep(name, directory.appending(name))
        await controller.close()
    }

    /// Makes stores that are refused, and stores that can only be read.
    private func makeRefused() async throws {
        func number(_ value: some FixedWidthInteger) -> [UInt8] {
            (0..<(value.bitWidth / 8)).reversed().map { UInt8(truncatingIfNeeded: value >> (8 * $0)) }
        }
        let format = Superblock.Name.format
        let (version, none, last) = (Superblock.currentVersion, 0 as UInt64, 1 << 63 as UInt64)
        // The greatest version and the last bits, which no program will ever support.
        let rows: [(name: String, row: Superblock.Name, fields: [UInt8])] = [
            ("newer-version", format, number(UInt32.max) + number(none) + number(none) + [7]),
            ("unknown-feature", format, number(version) + number(last) + number(none)),
            ("unknown-read-compatible-feature", format, number(version) + number(none) + number(last)),
            ("incomplete", .incomplete, [1]),
            ("replicated", .mode, [1] + Array("cluster".utf8)),
        ]
        for (name, row, fields) in rows {
            let controller = try await create(name)
            try await controller.append(writes(1...5), to: "eu")
            try await controller.store.transact { (transaction) throws(HoldfastError) in
                try transaction.put(fields, key: Key.text(row.rawValue), in: .superblock)
                if row == .mode { try transaction.put([1, 2, 3], key: Key.text("a"), in: .raft) }
            }
            await controller.close()
            try keep(name, directory.appending(name))
        }
    }

    /// Makes the store of a plug with an application's writes, of which some could not be queued.
    private func makePlug() async throws {
        let path = directory.appending("plug")
        let machine = try await FailoverStateMachine.open(at: path, cluster: [7], options: Self.options)
        let plug = RaftPlug(machine, options: ReplicaOptions(name: "n1"), time: time)
        let engine = try MemoryEngine()
        try await engine.start(0, plug)
        try await ReplicatedController(plug).configure(FailoverConfiguration(local: "us", regions: Self.regions))
        await engine.end()
        let oversized = NewWrite.put(Array(repeating: 1, count: OutstandingWrite.keySizeMax + 1), [])
        try plug.apply(appending: [.put("a", "1"), .delete("b")], to: ["eu", "ue"], at: 1000, time: machine.time)
        try plug.apply(appending: [.put("c", "2"), oversized], to: ["ap"], at: 1001, time: machine.time)
        plug.apply([], at: 1005)
        try plug.sync()
        await plug.close()
        // The committed fixture `plug` predates command version 10, so only the second one has a numbering.
        for name in ["plug", "plug-numbered"] { try keep(name, machine.store.path) }
    }

    // MARK: Receivers' stores

    private func makeLedgers() async throws {
        let path = directory.appending("ledger")
        var limits = AppliedSet.Limits()
        limits.incarnations = 2
        await (try await AppliedLedger.create(at: path, mapSizeBytes: 1 << 30)).close()
        let ledger = try await AppliedLedger.open(at: path, mapSizeBytes: 1 << 30, limits: limits)
        _ = try await ledger.admit(7)
        let new = writes(1...40).filter { $0.sequence % 10 != 0 } + writes(1...3, origin: "eu")
        _ = try await ledger.apply(new, epoch: 8) { (new, state) throws(HoldfastError) in
            try state.set("\(new.count)", for: "applied")
            try state.set([UInt8](repeating: 7, count: 5000), for: [0])
            try state.set([], for: [255])
        }
        for incarnation in 1...3 as ClosedRange<UInt64> {
            _ = try await ledger.record([Self.write(5, origin: "ap", incarnation: incarnation)])
        }
        await ledger.close()
        try keep("ledger", path)
        try makeNewerLedger(path)
    }

    /// Makes the same receiver's store in an unknown newer format.
    private func makeNewerLedger(_ path: String) throws {
        let file = URL(fileURLWithPath: path + "/ledger.mdb")
        var bytes = try Data(contentsOf: file)
        func row(_ version: UInt32) -> Data {
            Data(Row.seal(LedgerRow.format(version), key: LedgerRow.formatKey, in: LedgerTable.ledger))
        }
        var start = bytes.startIndex
        while let place = bytes.range(of: row(LedgerRow.currentVersion), in: start..<bytes.endIndex) {
            bytes.replaceSubrange(place, with: row(.max))
            start = place.upperBound
        }
        try #require(start > bytes.startIndex)
        try bytes.write(to: file)
        try keep("ledger-newer-version", path)
    }
}
