import Foundation
import Glibc
import Holdfast
import HoldfastBytes
import HoldfastPages
import HoldfastPlatform
import HoldfastTesting
import HoldfastZstd
import ReplayFormat
import ReplayStore
import TestSupport
import Testing

/// The data file of a store after each of several consecutive commits, and a store that contains one of them.
private struct Commits {
    let directory: TemporaryDirectory
    let path: String
    let images: [Data]

    /// Each commit queues one more entry; the first image has one entry.
    init() async throws {
        let deployment = try await Deployment(options: Deployment.optionsWithoutJournal)
        var images: [Data] = []
        for sequence in 1...4 as ClosedRange<UInt64> {
            try await deployment.controller.append([Noise.write(sequence, 100)], to: "eu-west-1")
            images.append(try Data(contentsOf: URL(fileURLWithPath: deployment.path + "/data.mdb")))
        }
        await deployment.controller.close()
        self.images = images
        directory = try TemporaryDirectory()
        path = directory.appending("copy")
        try FileManager.default.createDirectory(atPath: path, withIntermediateDirectories: false)
        try images[0].write(to: URL(fileURLWithPath: path + "/data.mdb"))
        let first = try file().newestMeta().transaction
        for (index, _) in images.enumerated() {
            try put(index)
            try #require(try file().newestMeta().transaction == first + UInt64(index))
        }
        try put(0)
    }

    func file() throws -> PageFile { try PageFile(File(regular: path + "/data.mdb", O_RDONLY)) }

    /// Replaces the contents of the data file by an image.
    func put(_ index: Int) throws {
        let file = try FileHandle(forUpdating: URL(fileURLWithPath: path + "/data.mdb"))
        try file.write(contentsOf: images[index])
        try file.truncate(atOffset: UInt64(images[index].count))
        try file.close()
    }

    /// Raises the number of the last commit by two, as two commits would.
    func overtake() throws {
        let newest = try file().newestMeta()
        let place = UInt64(newest.slot * newest.pageSize + 144)
        let number = newest.transaction + 2
        let file = try FileHandle(forUpdating: URL(fileURLWithPath: path + "/data.mdb"))
        try file.seek(toOffset: place)
        try file.write(contentsOf: (0..<8).map { UInt8(truncatingIfNeeded: number >> UInt64(8 * $0)) })
        try file.close()
    }
}

@Suite("Reads of a store's pages", .throttled) struct ReadSnapshotTests {
    @Test("a read that began at commit S is valid at S and S + 1, but not later", arguments: 0...3)
    func current(commits: Int) async throws {
        let images = try await Commits()
        let file = try images.file()
        let meta = try file.newestMeta()
        try images.put(commits)
        #expect(try file.isCurrent(meta) == (commits <= 1))
    }

    @Test("a read is repeated when two commits have followed, and returns the result of the last run", arguments: 0...3)
    func overtaken(commits: Int) async throws {
        let images = try await Commits()
        let reader = try StoreReader.open(images.path)
        var seen: [UInt64] = []
        let entries = try reader.withSnapshot { (view) throws(HoldfastError) -> UInt64 in
            seen.append(try view.regionRow("eu-west-1")?.entries ?? 0)
            if seen.count == 1 { #expect(throws: Never.self) { try images.put(commits) } }
            return seen.last ?? 0
        }
        #expect(seen == (commits <= 1 ? [1] : [1, UInt64(commits) + 1]))
        #expect(entries == seen.last)
    }

    @Test("apparent damage is ignored if two commits have followed the start of the read", arguments: 0...3)
    func forgotten(commits: Int) async throws {
        let images = try await Commits()
        let reader = try StoreReader.open(images.path)
        var runs = 0
        let result = Result { () throws(HoldfastError) in
            try reader.withSnapshot { (_) throws(HoldfastError) -> Int in
                runs += 1
                guard runs == 1 else { return runs }
                #expect(throws: Never.self) { try images.put(commits) }
                throw HoldfastError(code: .damaged, message: "A page was written anew.")
            }
        }
        switch result {
        case .success(let last): #expect(commits > 1 && last == 2)
        case .failure(let error): #expect(commits <= 1 && error.code == .damaged && runs == 1)
        }
    }

    @Test("a read that is always overtaken reads less each time, and ends with inUse after ten seconds")
    func busy() async throws {
        let images = try await Commits()
        var now: Int64 = 1_000_000
        let reader = try StoreReader.open(images.path, clock: { now })
        var readBytes: [Int] = []
        let result = Result { () throws(HoldfastError) in
            try reader.withSnapshot { (view) throws(HoldfastError) in
                readBytes.append(view.readBytes)
                #expect(throws: Never.self) { try images.overtake() }
                // The third run ends one millisecond before the limit, and the fourth one reaches it.
                now += readBytes.count < 4 ? 3_333 : 1
            }
        }
        #expect(throws: HoldfastError.self) { try result.get() }
        if case .failure(let error) = result { #expect(error.code == .inUse) }
        let halves: [Int] = [1_048_576, 524_288, 262_144, 131_072]
        #expect(readBytes == halves)
    }

    @Test(
        "a read has the state of one commit while a writer continues at full speed, however often it is overtaken",
        arguments: [false, true]
    )
    func live(hasJournal: Bool) async throws {
        let options = hasJournal ? Deployment.options : Deployment.optionsWithoutJournal
        let deployment = try await Deployment(options: options, source: SystemTime())
        let path = deployment.path
        let (isDone, hasWritten) = (Flag(), Flag())
        let writer = Task {
            defer { hasWritten.set() }
            var random = SplitMix64(seed: 1)
            var next: UInt64 = 1
            while !isDone.isSet {
                try await deployment.change(&next, &random)
                if next > 50 { hasWritten.set() }
                await Task.yield()
            }
            return next
        }
        defer { isDone.set() }
        var (looks, overtaken) = (0, 0)
        var transactions: Set<UInt64> = []
        // With a journal, commits to the data file are rare.
        while !hasWritten.isSet || looks < (hasJournal ? 30 : 100) || !hasJournal && transactions.count < 50 {
            let isSlow = !hasJournal && looks % 5 == 0
            let look = try await onThread { try LiveLook(path, isSlow: isSlow) }
            #expect(look.faults == [], "look \(looks)")
            #expect(!isSlow || look.runs > 1)
            looks += 1
            overtaken += look.runs - 1
            transactions.insert(look.transaction)
        }
        isDone.set()
        #expect(try await writer.value > 50)
        #expect(hasJournal || overtaken >= 20)
        print("looks beside a writer: \(looks), overtaken \(overtaken) times, at \(transactions.count) commits")
        await deployment.controller.close()
    }
}

/// The result of a read beside a writer.
private struct LiveLook: Sendable {
    /// The number of runs.
    var runs = 0
    /// The newest commit when the read began.
    var transaction: UInt64 = 0
    /// Contradictions that the last run saw, and that no commit contains.
    var faults: [String] = []

    /// Reads the store; with `isSlow`, the first run waits for two commits before it reads.
    init(_ path: String, isSlow: Bool) throws {
        let reader = try StoreReader.open(path, clock: { 0 })
        let file = try PageFile(File(regular: path + "/data.mdb", O_RDONLY))
        transaction = try file.newestMeta().transaction
        var runs = 0
        faults = try reader.withSnapshot { (view) throws(HoldfastError) -> [String] in
            runs += 1
            if isSlow, runs == 1, let begun = try? file.newestMeta().transaction {
                while let now = try? file.newestMeta().transaction, now < begun + 2 { sched_yield() }
            }
            var faults: [String] = []
            for (region, _) in try view.regionRows() { faults += try view.faults(of: region, reader.codec) }
            return faults
        }
        self.runs = runs
    }
}

/// Runs `body` on a new thread, where it can wait without blocking a task.
private func onThread<Value: Sendable>(_ body: @escaping @Sendable () throws -> Value) async throws -> Value {
    try await withCheckedThrowingContinuation { continuation in
        Thread.detachNewThread { continuation.resume(with: Result(catching: body)) }
    }
}

private final class Flag: Sendable {
    private let state = Lock(false)
    var isSet: Bool { state.withLock { $0 } }
    func set() { state.withLock { $0 = true } }
}

extension StoreView {
    /// The contradictions between a region's row, its blocks, and the writes that were appended.
    fileprivate func faults(of region: RegionID, _ codec: FrameCodec) throws(HoldfastError) -> [String] {
        guard let row = try regionRow(region) else { return ["\(region) has no row"] }
        var positions: [UInt64] = []
        var faults: [String] = []
        var chain = Chain(row.chain)
        var failure: FormatError?
        try forEachBlock(of: row.number) { (stored) throws(HoldfastError) in
            do throws(FormatError) {
                let block = try stored.verified()
                chain = Chain(block.header.chainBefore)
                for entry in try block.entries(codec) {
                    chain.add(entry.write, enqueuedAt: entry.enqueuedAt)
                    guard entry.position >= row.headPosition else { continue }
                    positions.append(entry.position)
                    if entry.write != Noise.write(entry.write.sequence, entry.write.value.count) {
                        faults.append("\(region) \(entry.position) is not what was appended")
                    }
                }
                return true
            } catch {
                failure = error
                return false
            }
        }
        if let failure { throw HoldfastError(failure, in: "A block") }
        if !positions.elementsEqual(row.headPosition..<row.nextPosition) {
            faults.append("\(region) has \(positions), and its row \(row.headPosition)..<\(row.nextPosition)")
        }
        if row.entries != UInt64(positions.count) { faults.append("\(region) has \(row.entries) entries in its row") }
        if chain.digest != row.chain { faults.append("\(region) ends with another digest than its row") }
        return faults
    }
}
