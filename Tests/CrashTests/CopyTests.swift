import Foundation
import Holdfast
import HoldfastPlatform
import HoldfastStoreTools
import HoldfastTesting
import TestSupport
import Testing

@testable import HoldfastCore
@testable import ReplayStore

@Suite("A copy of the directory of a store in use", .throttled) struct CopyTests {
    private static let firstWrites: UInt64 = 10
    private let region: RegionID = "eu-west-1"

    /// Appends writes until it is told to stop; the queue keeps the last 100.
    private func write(
        to controller: RegionFailoverController,
        sizes: [Int],
        acknowledged: Lock<UInt64>,
        until isDone: Lock<Bool>
    ) async throws {
        var sequence = Self.firstWrites
        while !isDone.withLock({ $0 }) {
            sequence += 1
            try await controller.append([Noise.write(sequence, sizes[Int(sequence) % sizes.count])], to: region)
            acknowledged.withLock { [sequence] in $0 = sequence }
            await Task.yield()
        }
    }

    @Test(
        "a copy by 'cp -a' opens with every write that was acknowledged before it began",
        arguments: Rounds.quarter([[100_000], [20], [300_000, 20, 100_000, 5_000]])
    )
    func copies(sizes: [Int]) async throws { try await check(#"cp -a "$0" "$1""#, sizes: sizes) }

    @Test("a copy by tar has every acknowledged write") func tar() async throws {
        try await check(#"mkdir "$1" && { tar -cf "$1.tar" -C "$0" . || [ $? = 1 ]; } && tar -xf "$1.tar" -C "$1""#)
    }

    @Test("a copy by rsync has every acknowledged write", .integration(needs: "rsync")) func rsync() async throws {
        try await check(#"rsync -a "$0/" "$1""#)
    }

    /// Copies a store in use several times with a script, in which `$0` is the store and `$1` is the copy.
    private func check(_ script: String, sizes: [Int] = [300_000, 20, 100_000, 5_000]) async throws {
        let limits = QueueLimits(entriesMax: 100, overflow: .dropOldest)
        let deployment = try await Deployment(limits: limits, options: .small)
        // A copy must list the journal, whose creation takes some transactions.
        for sequence in 1...Self.firstWrites {
            try await deployment.controller.append([Noise.write(sequence, 20)], to: region)
        }
        let (acknowledged, isDone) = (Lock(Self.firstWrites), Lock(false))
        async let writing: Void = write(
            to: deployment.controller,
            sizes: sizes,
            acknowledged: acknowledged,
            until: isDone
        )
        for number in 0..<8 {
            let before = acknowledged.withLock { $0 }
            let copy = deployment.directory.appending("copy-\(number)")
            let outcome = try await Tool.runBeside(["-c", script, deployment.path, copy], program: "/bin/sh")
            #expect(outcome.status == 0, "\(outcome.errorOutput)")
            let controller = try await RegionFailoverController.open(at: copy, options: .small)
            let sequences = try await controller.drain(region, max: 200).entries.map(\.write.sequence)
            await controller.close()
            let last = sequences.last ?? 0
            #expect(last >= before, "copy \(number)")
            #expect(sequences == Array((last > 100 ? last - 99 : 1)..<(last + 1)), "copy \(number)")
            #expect(try StoreCheck.run(copy, level: .deep).isClean, "copy \(number)")
        }
        isDone.withLock { $0 = true }
        try await writing
        await deployment.controller.close()
    }

    @Test("with the default settings, a copy by 'cp -a' has every acknowledged write", .defaultSettings)
    func copiesWithDefaults() async throws { try await copies(sizes: [300_000, 20, 100_000, 5_000]) }

    @Test("only a program that opens the files makes the data file grow") func growth() async throws {
        let deployment = try await Deployment(
            limits: QueueLimits(entriesMax: 2, overflow: .dropOldest),
            options: .small
        )
        let (path, sequence) = (deployment.path, Lock<UInt64>(0))
        func size(afterWritesBeside look: () throws -> Void) async throws -> Int64 {
            for _ in 0..<30 {
                try look()
                let next = sequence.withLock {
                    $0 += 1; return $0
                }
                try await deployment.controller.append([Noise.write(next, 300_000)], to: region)
            }
            return try File.openAnnounced(path + "/data.mdb").size()
        }
        let alone = try await size {}
        #expect(try await size { _ = try FileSystem.names(in: path) } <= alone * 3 / 2)
        #expect(try await size { _ = try StoreReader.open(path).entries(of: region) } <= alone * 3 / 2)
        let copying = try File(path + "/data.mdb", O_RDONLY)
        #expect(try await size { _ = try copying.size() } > alone * 3 / 2)
        await deployment.controller.close()
    }

    @Test("a copy has no gap if a large write bypasses the journal between the copy's files") func gap() async throws {
        let deployment = try await Deployment()
        try await deployment.controller.append([Noise.write(1, 20)], to: region)
        let copy = deployment.directory.appending("copy")
        try FileSystem.makeDirectory(copy)
        let journal = try FileSystem.names(in: deployment.path).filter { $0.hasPrefix("journal.") }
        try #require(!journal.isEmpty)
        // The data file stays open, so that the store sees a running copy however long the appends take.
        let data = try FileHandle(forReadingFrom: URL(fileURLWithPath: deployment.path + "/data.mdb"))
        try data.readToEnd()?.write(to: URL(fileURLWithPath: copy + "/data.mdb"))
        try await deployment.controller.append([Noise.write(2, 300_000)], to: region)
        try await deployment.controller.append([Noise.write(3, 20)], to: region)
        for name in journal {
            try FileManager.default.copyItem(atPath: "\(deployment.path)/\(name)", toPath: "\(copy)/\(name)")
        }
        try data.close()
        await deployment.controller.close()
        let controller = try await RegionFailoverController.open(at: copy, options: .small)
        #expect(try await controller.drain(region, max: 10).entries.map(\.write.sequence) == [1])
        await controller.close()
    }

    @Test("a copy that begins before the first write of a session is protected") func early() async throws {
        let limits = QueueLimits(entriesMax: 2, overflow: .dropOldest)
        let deployment = try await Deployment(limits: limits, options: .small)
        try await deployment.controller.append((1...2).map { Noise.write($0, 300_000) }, to: region)
        let controller = try await deployment.reopened()
        let data = try FileHandle(forReadingFrom: URL(fileURLWithPath: deployment.path + "/data.mdb"))
        let metas = try #require(try data.read(upToCount: 8192))
        for sequence in 3...8 as ClosedRange<UInt64> {
            try await controller.append([Noise.write(sequence, 300_000)], to: region)
        }
        let copy = deployment.directory.appending("copy")
        try FileSystem.makeDirectory(copy)
        try (metas + (try data.readToEnd() ?? Data())).write(to: URL(fileURLWithPath: copy + "/data.mdb"))
        await controller.close()
        #expect(try StoreCheck.run(copy, level: .deep).isClean)
    }

    @Test("no record is written while a copy reads a file of the journal") func openJournal() async throws {
        let deployment = try await Deployment()
        try await deployment.controller.append([Noise.write(1, 20)], to: region)
        let names = try FileSystem.names(in: deployment.path).filter { $0.hasPrefix("journal.") }
        let files = try names.map { try File(deployment.path + "/" + $0, O_RDONLY) }
        func contents() throws -> [[UInt8]] { try files.map { try $0.read(atMost: 2 << 20, at: 0) } }
        let before = try contents()
        try await deployment.controller.append([Noise.write(2, 20)], to: region)
        #expect(try !files.isEmpty && contents() == before)
        await deployment.controller.close()
    }

    @Test("journal records are never applied to a data file that lacks a transaction before them")
    func olderDataFile() async throws {
        let deployment = try await Deployment()
        let (controller, path) = (deployment.controller, deployment.path)
        for sequence in 1...2 as ClosedRange<UInt64> {
            try await controller.append([Noise.write(sequence, 20)], to: region)
        }
        // The store takes this copy for one of Holdfast's readers, and so does not protect it.
        let older = Data(try File.openAnnounced(path + "/data.mdb").read(atMost: 16 << 20, at: 0))
        let (note, last) = try StoreReader.open(path).withSnapshot { ($0.superblock.journal, $0.lastTransaction) }
        try await controller.append([Noise.write(3, 300_000)], to: region)
        try await controller.append([Noise.write(4, 20)], to: region)

        // A reader that a writer has overtaken in this way gets the state before the large write.
        let memtable = try JournalRecords.replay(try #require(note), in: path, besideWriter: true).memtable
        #expect(memtable.transaction == last)

        let copy = deployment.directory.appending("copy")
        try copyCrashed(path, to: copy)
        await controller.close()
        try older.write(to: URL(fileURLWithPath: copy + "/data.mdb"))
        #expect(await code { try await RegionFailoverController.open(at: copy, options: .small) } == .damaged)
        let recovered = deployment.directory.appending("recovered")
        #expect(try !StoreRecover.run(copy, to: recovered, now: Timestamp(milliseconds: 0)).isComplete)
        #expect(try StoreReader.open(recovered).entries(of: region).map(\.write.sequence) == [1, 2, 4])
    }

    @Test("the openings of a directory and of its files are told") func events() throws {
        let directory = try TemporaryDirectory()
        try Data([1]).write(to: URL(fileURLWithPath: directory.appending("a file")))
        let events = try #require(DirectoryEvents(directory.path, counting: "a file"))
        #expect(events.read() == [])
        _ = try FileSystem.names(in: directory.path)
        #expect(events.read()?.first == DirectoryEvents.Event(name: "", isOpening: true))
        // The kernel would merge equal events that follow each other.
        let files = try (0..<3).map { _ in try File(directory.appending("a file"), 0) }
        #expect(events.read() == files.map { _ in DirectoryEvents.Event(name: "a file", isOpening: true) })
    }
}
