import Foundation
import Glibc
import Holdfast
import HoldfastPages
import HoldfastPlatform
import HoldfastStoreTools
import HoldfastTesting
import ReplayFormat
import ReplayStore
import TestSupport
import Testing

/// The work of a worker that is killed at a named step.
enum KillScenario: String, Sendable, CaseIterable {
    /// Creates a store, and does everything that a service does with it.
    case work
    /// Creates a store, and changes roles, regions, limits and pauses.
    case control
    /// Opens a store with a damaged block, and delivers the entries.
    case damage
    /// Opens a store beside which a compaction has left its copy.
    case leftover
    case compact, train, copy, backup, restore, load
    /// Recovers a store whose newest meta page was torn.
    case recover
    /// Parks entries in the middle of a queue.
    case remove

    /// Whether the worker creates the store.
    var makesStore: Bool { self == .work || self == .control }
}

/// A store and a worker's changes to it, in a directory of their own.
struct KillSite: Sendable {
    let directory: TemporaryDirectory
    let scenario: KillScenario
    let seed: UInt64
    var store: String { directory.appending("store") }
    var new: String { directory.appending("new") }
    var journal: String { directory.appending("journal") }

    private static let operations = 40

    init(_ scenario: KillScenario, seed: UInt64, _ template: KillTemplate) throws {
        directory = try TemporaryDirectory()
        self.scenario = scenario
        self.seed = scenario.makesStore ? seed : template.seed
        guard !scenario.makesStore else { return }
        let files = FileManager.default
        try files.copyItem(atPath: template.site(scenario == .damage).store, toPath: store)
        try files.copyItem(atPath: template.site(scenario == .damage).journal, toPath: journal)
        if scenario == .recover {
            let meta = try PageFile(File(store + "/data.mdb", O_RDONLY)).newestMeta()
            var bytes = try Data(contentsOf: URL(fileURLWithPath: store + "/data.mdb"))
            // The record of the tree that lists the tables.
            let (new, old) = (meta.slot * meta.pageSize + 88, (1 - meta.slot) * meta.pageSize + 88)
            bytes.replaceSubrange(new..<(new + 48), with: bytes[old..<(old + 48)])
            try bytes.write(to: URL(fileURLWithPath: store + "/data.mdb"))
        }
        if scenario == .leftover {
            try files.copyItem(atPath: store + "/data.mdb", toPath: store + "/data.mdb.compact")
        }
    }

    /// Creates a site without a store.
    init(empty seed: UInt64, _ scenario: KillScenario = .work) throws {
        directory = try TemporaryDirectory()
        (self.scenario, self.seed) = (scenario, seed)
    }

    /// Runs the worker: it is killed at a point, or logs the points that it visits.
    func run(life: UInt64, killing: (point: FaultPoint, count: Int)? = nil, log: String? = nil) throws -> Tool.Outcome {
        var environment: [String: String] = [:]
        if let killing { environment["HOLDFAST_FAULT"] = "\(killing.point.rawValue):\(killing.count)" }
        if let log { environment["HOLDFAST_FAULT_LOG"] = log }
        let work = ["work", store, journal, "\(seed)", "\(life)"]
        let arguments: [String] =
            switch scenario {
            case .work: work + ["\(Self.operations)", "leave"]
            case .control: work + ["\(Self.operations)", "control"]
            case .damage: work + ["0", "empty"]
            case .leftover: work + ["2", "leave"]
            case .compact, .train, .remove: [scenario.rawValue, store]
            case .copy, .backup, .restore, .load, .recover: [scenario.rawValue, store, new]
            }
        return try Tool.run(arguments, program: Tool.worker, environment: environment)
    }

    /// How often the worker visits each point if it is not killed; in two lives if the first one creates the store.
    func visits() throws -> [FaultPoint: Int] {
        let log = directory.appending("visits")
        for life in (scenario.makesStore ? 0 : 1)...1 as ClosedRange<UInt64> {
            let outcome = try run(life: life, log: log)
            try #require(outcome.status == 0, "\(scenario): \(outcome.output)\(outcome.errorOutput)")
        }
        let names = try String(contentsOfFile: log, encoding: .utf8).split(separator: "\n")
        var visits: [FaultPoint: Int] = [:]
        for name in names { visits[try #require(FaultPoint(rawValue: String(name))), default: 0] += 1 }
        return visits
    }

    static func digest(_ path: String) throws -> StoreDigest {
        try StoreReader.open(path).withSnapshot { (view) throws(HoldfastError) in try StoreDigest(view) }
    }
}

/// Stores that are created once, and copied for each kill.
struct KillTemplate: Sendable {
    let seed: UInt64
    private let whole: KillSite
    private let damaged: KillSite

    private static let made = Lock<[UInt64: Self]>([:])

    /// The stores of a seed, which the first call creates.
    static func shared(seed: UInt64) async throws -> Self {
        if let template = made.withLock({ $0[seed] }) { return template }
        let template = try await Self(seed: seed)
        // The tests use one seed at a time, so release the stores of the others.
        made.withLock { $0 = [seed: template] }
        return template
    }

    func site(_ isDamaged: Bool) -> KillSite { isDamaged ? damaged : whole }

    init(seed: UInt64) async throws {
        self.seed = seed
        whole = try KillSite(empty: seed)
        damaged = try KillSite(empty: seed)
        for site in [whole, damaged] {
            let workload = CrashWorkload(
                store: site.store,
                journal: site.journal,
                seed: seed,
                life: 0,
                operations: 20,
                empties: true
            )
            try await workload.run()
            try await Self.fill(site)
        }
        try await Self.damage(damaged)
    }

    /// Queues blocks of one entry and some larger ones, to be merged, used for a dictionary, and damaged.
    private static func fill(_ site: KillSite) async throws {
        let journal = try CrashJournal(site.journal)
        var oracle = CrashWorkload.oracle(seed: site.seed)
        for event in try CrashJournal.read(site.journal).0 { oracle.apply(event) }
        let options = StoreOptions.testing(compressionLevel: 0)
        let controller = try await RegionFailoverController.open(at: site.store, options: options)
        for count in Array(repeating: 1, count: 40) + [300, 300, 200] {
            let (event, call) = oracle.nextIssue(count, to: ["eu", "ap"])
            oracle.apply(event)
            try journal.append([event])
            let receipts = try await controller.append(call.writes, to: call.regions)
            for receipt in receipts {
                let answer = CrashEvent.answered(
                    call: call.number,
                    region: receipt.region,
                    first: receipt.first,
                    duplicates: receipt.duplicates
                )
                oracle.apply(answer)
                try journal.append([answer])
            }
        }
        await controller.close()
    }

    /// Changes a byte in every copy of a large value, and records the damaged block in the journal.
    private static func damage(_ site: KillSite) async throws {
        let contents = try QueueContents.read(storeAt: site.store)
        let queue = try #require(contents["eu"])
        // Choose an entry of a block of 256, in the middle of the queue.
        let entry = try #require(
            queue.entries.dropFirst(60).prefix(200).max { $0.write.value.count < $1.write.value.count }
        )
        var bytes = try Data(contentsOf: URL(fileURLWithPath: site.store + "/data.mdb"))
        let value = Data(entry.write.value.prefix(200))
        var places = 0
        while let place = bytes.range(of: value, in: bytes.startIndex..<bytes.endIndex) {
            bytes[place.lowerBound + 100] ^= 0x10
            places += 1
        }
        try #require(places > 0)
        try bytes.write(to: URL(fileURLWithPath: site.store + "/data.mdb"))
        let journal = try CrashJournal(site.journal)
        let left = try QueueContents.read(storeAt: site.store)
        for region in ["eu", "ap"] as [RegionID] {
            let kept = Set(try #require(left[region]).entries.map(\.position))
            let lost = try #require(contents[region]).entries.map(\.position).filter { !kept.contains($0) }
            // A large value can have a block of its own.
            try #require(!lost.isEmpty, "nothing of region \(region) was damaged")
            try journal.append([.damaging(region, lost[0]...lost[lost.count - 1])])
        }
    }
}
