import Holdfast
import HoldfastPlatform
import HoldfastStoreTools
import HoldfastTesting
import ReplayStore
import TestSupport

/// Fills a disk by another program's file while a store's newest writes are only in its journal.
///
/// The store must be closed, opened and emptied on the full disk.
enum FullJournalTask {
    private static let batches: UInt64 = 26
    private static let batchEntries: UInt64 = 32
    private static let valueBytes = 2_000

    static func run(_ arguments: [String]) async throws {
        guard arguments.count == 2 else { return usage() }
        let (store, filler) = (arguments[0], try Filler(arguments[1]))
        var options = StoreOptions(compressionLevel: 0, acknowledgeReserveBytes: 64 << 10, logger: .silent)
        // All batches fit into one journal file, so no checkpoint runs before the disk is full. They are larger than
        // the 1 MiB by which the data file is preallocated in any case.
        options.journalFileBytes = 2 << 20
        let region: RegionID = "eu"
        var controller = try await RegionFailoverController.create(
            at: store,
            configuration: FailoverConfiguration(local: "us", regions: ["us", region]),
            options: options
        )
        // Short sessions have no journal.
        for sequence in 1...20 as ClosedRange<UInt64> {
            try await controller.append([Noise.write(sequence, 1)], to: region)
        }
        for batch in 0..<batches {
            let first = 21 + batch * batchEntries
            let writes = (first..<first + batchEntries).map { Noise.write($0, valueBytes) }
            try await controller.append(writes, to: region)
        }
        try filler.fill()
        try await controller.acknowledge(region, through: 7)
        await controller.close()
        controller = try await RegionFailoverController.open(at: store, options: options)
        var expected: UInt64 = 8
        for try await batch in controller.batches(for: region) {
            for entry in batch.entries {
                let isRight = entry.write == Noise.write(expected, expected > 20 ? valueBytes : 1)
                if !isRight { print("WRONG position \(entry.position): \(entry.write.sequence), not \(expected)") }
                expected += 1
            }
            try await batch.acknowledge()
        }
        await controller.close()
        for finding in try StoreCheck.run(store, level: .deep).findings where finding.severity == .error {
            print("WRONG \(finding.code): \(finding.message)")
        }
        print("delivered through \(expected - 1)")
    }
}
