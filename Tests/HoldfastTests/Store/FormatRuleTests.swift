import Foundation
import Holdfast
import HoldfastBytes
import HoldfastLMDB
import HoldfastStoreTools
import HoldfastTesting
import HoldfastZstd
import ReplayFormat
import ReplayStore
import TestSupport
import Testing

@testable import HoldfastCore

private let eu: RegionID = "eu-west-1"
private let ap: RegionID = "ap-northeast-1"

/// A change that breaks one rule of the format, while the checksums are right.
private struct Breach: Sendable, CustomTestStringConvertible {
    var testDescription: String
    var table: Table
    var key: [UInt8]
    /// Changes a row's fields; those of a missing row are empty.
    var change: @Sendable (inout [UInt8]) -> Void

    init(_ name: String, table: Table, key: [UInt8], change: @escaping @Sendable (inout [UInt8]) -> Void) {
        (testDescription, self.table, self.key, self.change) = (name, table, key, change)
    }

    /// Creates a change that sets one byte of the fields.
    init(_ name: String, _ table: Table, _ key: [UInt8], at offset: Int, is byte: UInt8) {
        self.init(name, table: table, key: key) { $0[offset] = byte }
    }
}

/// Queue 2 belongs to `eu`, and queue 3 to `ap`: queues are numbered in the order of the configuration.
private let breaches: [Breach] = {
    func machine(_ name: ControllerRows.Name) -> [UInt8] { Key.controller(name.rawValue) }
    var all: [Breach] = []
    let rows: [(String, Table, [UInt8])] = [
        ("mepoch", .controller, machine(.epoch)), ("mtime", .controller, machine(.time)),
        ("mevents", .controller, machine(.events)), ("mlimits", .controller, machine(.limits)),
        ("mconfiguration", .controller, machine(.configuration)),
        ("a region's replay", .controller, Key.replaySettings(eu)),
        ("a region's role", .controller, Key.controllerRegion(eu)), ("a region", .regions, Key.region(eu)),
        ("a dropped range", .lost, Key.lost(ap, queue: 3, first: 2, last: 3)),
        ("an event", .history, Key.number(2)), ("a dead letter", .dead(3), Key.number(1)),
        ("a range of what was seen", .seen(2), Key.seenRange("us-east-1", incarnation: 0, first: 1)),
    ]
    for (name, table, key) in rows {
        all.append(Breach("\(name) has a byte too many", table: table, key: key) { $0.append(0) })
        all.append(Breach("\(name) lacks its last byte", table: table, key: key) { $0.removeLast() })
    }
    // Numbers without their flag, in each row that has flags.
    for (name, offset) in [("the end of a pause", 145), ("entriesMax", 153), ("bytesMax", 161), ("ageMax", 169)] {
        all.append(Breach("\(name) has no flag", .regions, Key.region(eu), at: offset, is: 1))
    }
    all += [
        Breach("the share has no flag", .regions, Key.region(eu), at: 170, is: 1),
        Breach("a region that is not paused has a reason", table: .regions, key: Key.region(eu)) { fields in
            fields[173] = 1
            fields.append(65)
        },
        Breach("a reason is no text", table: .regions, key: Key.region(ap)) { $0[174] = 0xFF },
        Breach("a total limit has no flag", .controller, machine(.limits), at: 16, is: 1),
        Breach("a rate has no flag", .controller, Key.replaySettings(eu), at: 12, is: 1),
        Breach("the detector's last run has no flag", .controller, machine(.time), at: 8, is: 0),
        Breach("there are two primaries", .controller, Key.controllerRegion(eu), at: 0, is: 0),
        Breach("a role is unknown", .controller, Key.controllerRegion(eu), at: 0, is: 4),
        Breach("the epoch is 0", .controller, machine(.epoch), at: 7, is: 0),
        Breach("the history ends too early", .controller, machine(.events), at: 7, is: 99),
        Breach("an event has an epoch that its kind has not", table: .history, key: Key.number(2)) {
            $0[$0.count - 34] = 1
        },
        Breach("an event of a region names none", table: .history, key: Key.number(2)) { fields in
            fields.removeSubrange(11..<(12 + Int(fields[11])))
            fields[10] = 0
        },
        Breach("the controller has a row of another region", table: .controller, key: Key.controllerRegion("mars")) {
            $0 = ControllerRows.region(.secondary, .healthy, lastSeen: Timestamp(milliseconds: 0))
        },
        Breach("the controller has a row of another name", table: .controller, key: Key.text("mother")) { $0 = [1] },
        Breach("a dropped range has an anchor", .lost, Key.lost(ap, queue: 3, first: 2, last: 3), at: 40, is: 1),
        Breach("a lost range is beyond the queue", table: .lost, key: Key.lost(eu, queue: 2, first: 90, last: 90)) {
            $0 = LostRow(reason: .discarded, at: .init(milliseconds: 0), entries: 0, rawBytes: 0, anchor: .zero)
                .encoded()
        },
        Breach(
            "a lost range is of another region's queue",
            table: .lost,
            key: Key.lost(eu, queue: 3, first: 1, last: 1)
        ) {
            $0 = LostRow(reason: .discarded, at: .init(milliseconds: 0), entries: 0, rawBytes: 0, anchor: .zero)
                .encoded()
        },
        Breach("a dead letter of a key was sent", .dead(3), Key.number(1), at: 0, is: 2),
        Breach("the next queue has a number that is used", .superblock, Key.text("queues"), at: 3, is: 2),
        Breach("there is a log's row and no log", table: .raft, key: RaftRows.appliedKey) {
            $0 = RaftRows.Applied().encoded()
        },
        Breach("two ranges touch", table: .seen(2), key: Key.seenRange("us-east-1", incarnation: 0, first: 2)) {
            $0 = SeenRow.last(2)
        },
        Breach("a dictionary has copies that differ", table: .dictionaries, key: DictionaryRow.key(1, copy: 1)) {
            $0 = Array("another one".utf8)
        },
        Breach("a flag is unknown", .regions, Key.region(eu), at: 1, is: 0x80),
    ]
    return all
}()

@Suite("Stores that break a rule of the format, with right checksums", .throttled) struct FormatRuleTests {
    /// A closed store with rows in every table.
    private func store() async throws -> Deployment {
        let deployment = try await Deployment()
        let controller = deployment.controller
        _ = try await controller.tick()
        try await controller.append([write(1, "key", String(repeating: "v", count: 100))], to: eu)
        try await controller.store.appendParked(write(1), to: ap)
        _ = try await controller.setLimits(QueueLimits(entriesMax: 2, overflow: .dropOldest), for: ap)
        try await controller.append([write(2), write(3)], to: ap)
        try await controller.append([write(4), write(5)], to: ap)
        _ = try await controller.pause(ap, reason: "a reason")
        try await controller.setTotalLimits(TotalLimits(entriesMax: 100))
        try await controller.setReplaySettings(ReplaySettings(attemptsMax: 5), for: eu)
        try await controller.store.transact { (transaction) throws(HoldfastError) in
            for copy in 0..<DictionaryRow.copies {
                try transaction.put(
                    Array("a dictionary".utf8),
                    key: DictionaryRow.key(1, copy: copy),
                    in: .dictionaries
                )
            }
        }
        await controller.close()
        let findings = try StoreCheck.run(deployment.path, level: .full).findings
        try #require(findings.allSatisfy { $0.severity == .warning }, "\(findings)")
        return deployment
    }

    /// Copies a store without its reserved disk space.
    private func copyData(_ path: String, to copy: String) throws {
        try FileManager.default.createDirectory(atPath: copy, withIntermediateDirectories: false)
        try FileManager.default.copyItem(atPath: path + "/data.mdb", toPath: copy + "/data.mdb")
    }

    /// Changes the data file of a closed store.
    private func change(_ path: String, _ body: (inout Transaction) throws -> Void) throws {
        let environment = try Environment(
            path: path,
            access: .bulk,
            mapSizeBytes: 1 << 30,
            databasesMax: 64,
            readersMax: 8
        )
        var transaction = try environment.beginWrite()
        try body(&transaction)
        try transaction.commit()
    }

    /// Changes the fields of a row, and updates its checksum.
    private func change(_ path: String, _ breach: Breach) throws {
        try change(path) { transaction in
            let table = try #require(try transaction.database(breach.table.name, create: false))
            var fields = try transaction.value(of: breach.key, in: table).map { Array($0.dropLast(8)) } ?? []
            breach.change(&fields)
            let value = Row.seal(fields, key: breach.key, in: breach.table)
            try transaction.put(breach.key, value.span, in: table)
        }
    }

    @Test("check reports each broken rule of the format") func rows() async throws {
        let deployment = try await store()
        for (number, breach) in breaches.enumerated() {
            let copy = deployment.directory.appending("\(number)")
            try copyData(deployment.path, to: copy)
            try change(copy, breach)
            let report = try StoreCheck.run(copy, level: .full)
            #expect(!report.isClean, "\(breach.testDescription)")
            try FileManager.default.removeItem(atPath: copy)
        }
    }

    // MARK: Frames

    /// A zstd frame with one block, which is not compressed.
    private static func frame(_ content: [UInt8], _ descriptor: UInt8, _ header: [UInt8])
        -> [UInt8]
    {
        let block = UInt32(content.count) << 3 | 1
        let size = [UInt8(truncatingIfNeeded: block), UInt8(truncatingIfNeeded: block >> 8), UInt8(block >> 16)]
        return [0x28, 0xB5, 0x2F, 0xFD, descriptor] + header + size + content
    }

    @Test("check reports a zstd frame with more than its content, and the entries can still be read")
    func frames() async throws {
        let deployment = try await store()
        let size: @Sendable (Int) -> [UInt8] = { [UInt8($0 & 0xFF), UInt8($0 >> 8), 0, 0] }
        let frames: [(told: String?, frame: @Sendable ([UInt8]) -> [UInt8])] = [
            (nil, { Self.frame($0, 0xA0, size($0.count)) }),
            ("its own dictionary number", { Self.frame($0, 0xA1, [0] + size($0.count)) }),
            ("after the zstd frame", { Self.frame($0, 0xA0, size($0.count)) + Self.frame([], 0x20, [0]) }),
            ("after the zstd frame", { Self.frame($0, 0xA0, size($0.count)) + [0x50, 0x2A, 0x4D, 0x18, 0, 0, 0, 0] }),
        ]
        for (number, (told, frame)) in frames.enumerated() {
            let copy = deployment.directory.appending("\(number)")
            try copyData(deployment.path, to: copy)
            try replaceFrame(copy, frame)
            let errors = try StoreCheck.run(copy, level: .full).findings.filter { $0.severity == .error }
            #expect(errors.count == (told == nil ? 0 : 1), "\(errors)")
            if let told { #expect(errors.first?.message.contains(told) == true, "\(errors)") }
            let entries = try StoreReader.open(copy).entries(of: eu)
            #expect(entries.map(\.write.sequence) == [1])
        }
    }

    /// Replaces the frame around the first block's content.
    private func replaceFrame(_ path: String, _ frame: ([UInt8]) -> [UInt8]) throws {
        try change(path) { transaction in
            let queue = try #require(try transaction.database(Table.queue(2).name, create: false))
            let regions = try #require(try transaction.database(Table.regions.name, create: false))
            let block = try #require(try transaction.value(of: Key.number(1), in: queue))
            var header = try BlockHeader(verifying: block.span)
            let entries = try VerifiedBlock(
                block,
                store: header.store,
                queue: header.queue,
                firstPosition: 1
            ).frameEntries(FrameCodec())
            let content = FrameContent.encode(entries[...])
            let new = frame(content)
            (header.isCompressed, header.frameLength) = (true, new.count)
            let changed = header.block(with: new)
            try transaction.put(Key.number(1), changed.span, in: queue)
            let key = Key.region(eu)
            let stored = try #require(try transaction.value(of: key, in: regions))
            var row = try RegionRow.read(key, stored.span).1
            row.storedBytes = row.storedBytes + UInt64(changed.count) - UInt64(block.count)
            let value = Row.seal(row.encoded(), key: key, in: .regions)
            try transaction.put(key, value.span, in: regions)
        }
    }
}
