import Holdfast
import HoldfastStoreTools
import HoldfastTesting
import ReplayFormat
import ReplayStore
import TestSupport

/// The subcommands that tests kill at a fault point.
enum KillTask {
    static func run(_ arguments: [String]) async throws {
        switch (arguments.first, arguments.count) {
        case ("work", 7):
            guard let seed = UInt64(arguments[3]), let life = UInt64(arguments[4]), let operations = Int(arguments[5])
            else { return usage() }
            try await CrashWorkload(
                store: arguments[1],
                journal: arguments[2],
                seed: seed,
                life: life,
                operations: operations,
                empties: arguments[6] == "empty",
                isControl: arguments[6] == "control"
            ).run()
        case ("compact", 2):
            var rewriting = Rewriting()
            rewriting.mergesBlocks = true
            _ = try StoreCompact.inPlace(arguments[1], rewriting)
        case ("train", 2):
            var rewriting = Rewriting()
            rewriting.trainsDictionary = true
            _ = try StoreCompact.inPlace(arguments[1], rewriting)
        case ("copy", 3): _ = try StoreCompact.copy(from: arguments[1], to: arguments[2])
        case ("backup", 3):
            let time = Timestamp(milliseconds: 1_800_000_000_000)
            _ = try StoreBackup.make(of: arguments[1], at: arguments[2], time: time)
        case ("restore", 3):
            _ = try StoreBackup.restore(arguments[1], to: arguments[2], as: .random(), mayLackWrites: false)
        case ("recover", 3):
            let time = Timestamp(milliseconds: 1_800_000_000_000)
            let report = try StoreRecover.run(arguments[1], to: arguments[2], now: time)
            guard report.isComplete else { throw HoldfastError(code: .damaged, message: "\(report)") }
        case ("load", 3): try load(arguments[1], to: arguments[2])
        case ("remove", 2): try await park(in: arguments[1])
        case ("serve", 3): try await ServedStore.run(arguments[1], arguments[2])
        default: usage()
        }
    }

    /// Parks two entries in the middle of the queue of `eu`.
    private static func park(in store: String) async throws {
        let controller = try await RegionFailoverController.open(at: store, options: .testing())
        let queues = LocalQueues(controller)
        let queue = try await queues.store.statistics(of: "eu")
        let positions = [queue.nextPosition - 400, queue.nextPosition - 100]
        _ = try await queues.perform(.remove(.park, positions, of: "eu", queue: queue.queue), adding: [])
        await controller.close()
    }

    /// Loads the contents that a dump of the store would have, without the text.
    private static func load(_ source: String, to destination: String) throws {
        let reader = try StoreReader.open(source)
        let header = try reader.dumpHeader()
        let contents = try QueueContents.read(storeAt: source)
        let loader = try StoreLoader(destination, regions: header.regions)
        for region in header.regions {
            for entry in contents[region.region]?.entries ?? [] { try loader.add(entry, to: region.region) }
        }
        try reader.forEachRow(of: header, loader.add)
        _ = try loader.finish(destination, acknowledgedMeanwhile: [])
    }
}
