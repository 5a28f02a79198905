import Foundation
import Holdfast
import HoldfastPlatform
import HoldfastStoreTools
import HoldfastTesting
import ReplayStore
import TestSupport
import Testing

/// A store with writes, all of which were acknowledged to their callers.
private struct Site {
    static let regions: [RegionID] = ["us", "eu"]

    let directory: TemporaryDirectory
    let controller: RegionFailoverController
    var oracle: ConservationOracle
    var path: String { directory.appending("store") }

    /// Creates the store; without a journal, the data file always has everything.
    init(seed: UInt64, hasJournal: Bool = true) async throws {
        directory = try TemporaryDirectory(in: MountedDisk.fastDirectory)
        oracle = ConservationOracle(seed: seed, regions: Self.regions)
        controller = try await Self.make(directory.appending("store"), hasJournal: hasJournal)
        var random = SplitMix64(seed: seed)
        for _ in 0..<Int.random(in: 5...40, using: &random) { try await append(Int.random(in: 1...90, using: &random)) }
        for try await batch in controller.batches(for: "eu", entriesMax: 7) {
            oracle.received(batch)
            oracle.acknowledged(try await batch.acknowledge(), batch)
            break
        }
    }

    static func make(_ path: String, hasJournal: Bool = true) async throws -> RegionFailoverController {
        var options = StoreOptions.small
        if !hasJournal { options.transactionsBeforeJournal = .max }
        return try await RegionFailoverController.create(
            at: path,
            configuration: FailoverConfiguration(local: "us", regions: regions),
            options: options
        )
    }

    /// Appends to both regions; a refused call must leave no write behind.
    mutating func append(_ count: Int) async throws {
        let call = oracle.issue(count, to: Self.regions)
        do {
            oracle.appended(call, try await controller.append(call.writes, to: call.regions))
        } catch {
            oracle.refused(call)
            throw error
        }
    }

    /// The error codes of each kind of change.
    mutating func refusals() async -> [HoldfastError.Code?] {
        let controller = controller
        return [
            await refusal { try await append(3) },
            await refusal { try await controller.acknowledge("us", through: 1) },
            await refusal { _ = try await controller.drain("us", max: 3) },
            await refusal { _ = try await controller.setLimits(QueueLimits(entriesMax: 1_000_000), for: "us") },
            await refusal { _ = try await controller.demoteAndPromote("us") },
            await refusal { try await append(1) },
        ]
    }

    func refusal(_ change: () async throws -> Void) async -> HoldfastError.Code? {
        do {
            try await change()
            return nil
        } catch {
            return (error as? HoldfastError)?.code
        }
    }

    /// The errors of the closed store at `path`.
    mutating func violations(at path: String) throws -> [String] {
        let findings = try StoreCheck.run(path, level: .deep).findings.filter { $0.severity == .error }
        return findings.map(\.message) + (try oracle.violations(storeAt: path)).map(\.description)
    }
}

@Suite("A store whose directory disappears while it is open", .throttled) struct VanishedTests {
    private static let refused = [HoldfastError.Code?](repeating: .notFound, count: 6)

    @Test(
        "a store refuses every change after its directory was renamed, and loses no acknowledged write",
        arguments: 1...5 as ClosedRange<UInt64>
    )
    func renamed(seed: UInt64) async throws {
        var site = try await Site(seed: seed)
        let moved = site.directory.appending("moved")
        try FileManager.default.moveItem(atPath: site.path, toPath: moved)
        #expect(await site.refusals() == Self.refused, "seed \(seed)")
        #expect(try await site.controller.pendingCount(for: "us") > 0)
        await site.controller.close()
        #expect(try site.violations(at: moved) == [], "seed \(seed)")
        let again = try await RegionFailoverController.open(at: moved, options: .small)
        try await again.append(
            [OutstandingWrite(origin: "o", incarnation: 1, sequence: 1, key: "k", value: "v")],
            to: "eu"
        )
        await again.close()
    }

    @Test(
        "a store soon refuses every change after a parent directory was renamed, and loses nothing",
        arguments: [12 as UInt64]
    )
    func renamedAbove(seed: UInt64) async throws {
        var site = try await Site(seed: seed)
        // By then the store checks only the time of its own directory, which a change of a parent directory does not
        // affect.
        let quiet = System.monotonicNanoseconds + 200_000_000
        while System.monotonicNanoseconds < quiet { try await site.append(1) }
        let (above, moved) = (site.directory.path, site.directory.path + "-moved")
        try FileManager.default.moveItem(atPath: above, toPath: moved)
        defer { #expect(throws: Never.self) { try FileManager.default.moveItem(atPath: moved, toPath: above) } }
        var refusal: HoldfastError.Code?
        for _ in 0..<5_000 where refusal == nil { refusal = await site.refusal { try await site.append(1) } }
        #expect(refusal == .notFound, "seed \(seed)")
        #expect(await site.refusals() == Self.refused, "seed \(seed)")
        await site.controller.close()
        #expect(try site.violations(at: moved + "/store") == [], "seed \(seed)")
    }

    @Test("a store continues when its renamed directory is back", arguments: [6, 7] as [UInt64])
    func renamedBack(seed: UInt64) async throws {
        var site = try await Site(seed: seed)
        let moved = site.directory.appending("moved")
        try FileManager.default.moveItem(atPath: site.path, toPath: moved)
        #expect(await site.refusals() == Self.refused, "seed \(seed)")
        try FileManager.default.moveItem(atPath: moved, toPath: site.path)
        try await site.append(10)
        await site.controller.close()
        #expect(try site.violations(at: site.path) == [], "seed \(seed)")
    }

    @Test(
        "a store whose directory was removed acknowledges nothing, and can be created again",
        arguments: [8, 9] as [UInt64]
    )
    func removed(seed: UInt64) async throws {
        var site = try await Site(seed: seed)
        try FileManager.default.removeItem(atPath: site.path)
        #expect(await site.refusals() == Self.refused, "seed \(seed)")
        await site.controller.close()
        #expect(!FileManager.default.fileExists(atPath: site.path))
        await (try Site.make(site.path)).close()
    }

    @Test("a store does not touch another one that was created in its place", arguments: [10, 11] as [UInt64])
    func replaced(seed: UInt64) async throws {
        var site = try await Site(seed: seed)
        let moved = site.directory.appending("moved")
        try FileManager.default.moveItem(atPath: site.path, toPath: moved)
        await (try Site.make(site.path)).close()
        let before = try contents(site.path)
        #expect(await site.refusals() == Self.refused, "seed \(seed)")
        await site.controller.close()
        #expect(try contents(site.path) == before, "seed \(seed)")
        #expect(try site.violations(at: moved) == [], "seed \(seed)")
    }

    @Test(
        "a store without its LOCK refuses every change, and no other process can open the store",
        arguments: [13, 14] as [UInt64]
    )
    func lockRemoved(seed: UInt64) async throws {
        var site = try await Site(seed: seed)
        try FileManager.default.removeItem(atPath: site.path + "/LOCK")
        #expect(await site.refusals() == [HoldfastError.Code?](repeating: .inUse, count: 6), "seed \(seed)")
        // Another process can lock the LOCK file that it creates, but not the data file.
        let line = #"{"origin":"o","incarnation":1,"sequence":1,"key":"k","value":"v"}"#
        #expect(try Tool.run(["append", site.path, "--region", "eu"], input: line).status == 75)
        #expect(await site.refusals() == [HoldfastError.Code?](repeating: .inUse, count: 6), "seed \(seed)")
        await site.controller.close()
        let again = try await RegionFailoverController.open(at: site.path, options: .small)
        var known: [OutstandingWrite] = []
        for try await batch in again.batches(for: "eu") {
            known += batch.entries.map(\.write)
            try await batch.acknowledge()
        }
        #expect(!known.isEmpty && known.allSatisfy { $0.origin != "o" })
        await again.close()
    }

    @Test("a change by another process poisons the store, and the change is kept", arguments: [15, 16] as [UInt64])
    func foreignChange(seed: UInt64) async throws {
        var site = try await Site(seed: seed, hasJournal: false)
        // The other process does not use our locks. Only the number of the last transaction in LMDB's table shows its
        // change.
        let other = site.directory.appending("other")
        try FileManager.default.createDirectory(atPath: other, withIntermediateDirectories: false)
        try FileManager.default.copyItem(atPath: site.path + "/data.mdb", toPath: other + "/data.mdb")
        try FileManager.default.linkItem(atPath: site.path + "/lock.mdb", toPath: other + "/lock.mdb")
        let line = #"{"origin":"o","incarnation":1,"sequence":1,"key":"k","value":"v"}"#
        #expect(try Tool.run(["append", other, "--region", "eu"], input: line).status == 0)
        let data = try FileHandle(forWritingTo: URL(fileURLWithPath: site.path + "/data.mdb"))
        try data.write(contentsOf: Data(contentsOf: URL(fileURLWithPath: other + "/data.mdb")))
        try data.close()
        let refusals = await site.refusals()
        #expect(refusals.first == .inUse && refusals.dropFirst().allSatisfy { $0 == .poisoned }, "\(refusals)")
        await site.controller.close()
        let again = try await RegionFailoverController.open(at: site.path, options: .small)
        let duplicate = OutstandingWrite(origin: "o", incarnation: 1, sequence: 1, key: "k", value: "v")
        #expect(try await again.append([duplicate], to: "eu").duplicates == [0])
        await again.close()
        #expect(try StoreCheck.run(site.path, level: .deep).isClean)
    }

    @Test(
        "an open store keeps its directory's inode number, so that no later store can be mistaken for it",
        arguments: [12] as [UInt64]
    )
    func number(seed: UInt64) async throws {
        let site = try await Site(seed: seed)
        try FileManager.default.removeItem(atPath: site.path)
        // A directory that is open keeps its inode, even without a name, so no other directory gets the number.
        #expect(try isOpen(site.path + " (deleted)"))
        await site.controller.close()
        #expect(try !isOpen(site.path + " (deleted)"))
    }

    private func isOpen(_ path: String) throws -> Bool {
        try FileManager.default.contentsOfDirectory(atPath: "/proc/self/fd").contains { name in
            (try? FileManager.default.destinationOfSymbolicLink(atPath: "/proc/self/fd/\(name)")) == path
        }
    }

    private func contents(_ path: String) throws -> [String: Data] {
        var contents: [String: Data] = [:]
        for name in try FileManager.default.contentsOfDirectory(atPath: path) {
            contents[name] = try Data(contentsOf: URL(fileURLWithPath: "\(path)/\(name)"))
        }
        return contents
    }
}
