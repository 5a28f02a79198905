import Foundation
import HoldfastTesting
import TestSupport
import Testing

@Suite("Acknowledgements on a full disk", .serialized, .throttled) struct FullAcknowledgeTests {
    private static let count = Rounds.requested

    /// Acknowledges on a full disk, in a worker that reports each failure.
    private func acknowledge(_ disk: MountedDisk, _ count: Int, isFilledByOthers: Bool, seed: UInt64) throws {
        let directory = try TemporaryDirectory(in: MountedDisk.fastDirectory)
        let place = directory.appending("disk")
        let outcome = try disk.run(
            in: directory.path,
            Tool.worker,
            ["full", place + "/store", "\(seed)", "\(count)", isFilledByOthers ? place + "/filler" : "none"]
        )
        let comment: Comment = "\(disk), seed \(seed): \(outcome.output)\(outcome.errorOutput)"
        print("\(disk), filled by \(isFilledByOthers ? "others too" : "the store"): \(outcome.lines.first ?? "")")
        #expect(outcome.status == 0, comment)
        #expect(outcome.lines.count == 1, comment)
        let isWhole =
            outcome.output.contains("full disk: \(count) of \(count) succeeded") && outcome.output.contains("20 of 20")
        #expect(isWhole, comment)
    }

    @Test(
        "on a full tmpfs every acknowledgement succeeds, and then appends succeed again without a restart",
        .needsMount(.tmpfs),
        arguments: Rounds.quarter([(false, 1), (true, 2)] as [(Bool, UInt64)])
    )
    func tmpfs(isFilledByOthers: Bool, seed: UInt64) throws {
        try acknowledge(.tmpfs, Self.count ?? 400, isFilledByOthers: isFilledByOthers, seed: seed)
    }

    @Test(
        "on a full ext4 every acknowledgement succeeds, and then appends succeed again without a restart",
        .needsMount(.ext4),
        arguments: Rounds.quarter([(false, 3), (true, 4)] as [(Bool, UInt64)])
    )
    func ext4(isFilledByOthers: Bool, seed: UInt64) throws {
        try acknowledge(.ext4, Self.count ?? 200, isFilledByOthers: isFilledByOthers, seed: seed)
    }

    @Test(
        "changes that are only in the journal have space in the data file, even if others fill the disk",
        .needsMount(.tmpfs)
    )
    func journal() throws {
        let directory = try TemporaryDirectory(in: MountedDisk.fastDirectory)
        let place = directory.appending("disk")
        let arguments = ["journal", place + "/store", place + "/filler"]
        let outcome = try MountedDisk.tmpfs.run(in: directory.path, Tool.worker, arguments)
        #expect(outcome.lines == ["delivered through 852"], "\(outcome.errorOutput)")
    }
}
