import Foundation
import Holdfast
import HoldfastPlatform
import HoldfastTesting
import TestSupport
import Testing

@testable import HoldfastCore
@testable import ReplayStore

@Suite("Short reads on the caller's thread", .throttled) struct LoadedBlocksTests {
    /// Where temporary files are in memory, no read waits for a disk.
    private static let isOnDisk: Bool = {
        let arguments = ["stat", "--file-system", "--format=%T", System.temporaryDirectory]
        return (try? Tool.run(arguments, program: "/usr/bin/env").output) != "tmpfs\n"
    }()

    /// The bytes that this thread has made the system read from the disk.
    private static func bytesRead() throws -> Int {
        let text = try String(contentsOfFile: "/proc/thread-self/io", encoding: .utf8)
        let line = try #require(text.split(separator: "\n").first { $0.hasPrefix("read_bytes: ") })
        return try #require(Int(line.dropFirst("read_bytes: ".count)))
    }

    @Test(
        "a task's thread never waits for the disk, and reads most batches itself",
        .enabled(if: isOnDisk, "Needs a TMPDIR on a disk.")
    )
    func coldFile() async throws {
        let deployment = try await Deployment()
        let region: RegionID = "eu-west-1"
        for first in stride(from: 1 as UInt64, to: 20_000, by: 500) {
            try await deployment.controller.append((first..<(first + 500)).map { Noise.write($0, 400) }, to: region)
        }
        await deployment.controller.close()
        let file = try File(deployment.path + "/data.mdb", O_RDONLY)
        #expect(posix_fadvise(file.descriptor, 0, 0, POSIX_FADV_DONTNEED) == 0)
        let controller = try await RegionFailoverController.open(at: deployment.path, options: Deployment.options)
        let store = controller.store
        var (here, elsewhere, bytes) = (0, 0, 0)
        // The time stands still, because a busy machine can delay a task until its blocks no longer count as loaded.
        let now = System.monotonicNanoseconds
        while true {
            let before = try Self.bytesRead()
            let known = try store.readPrefetched(region, entriesMax: 100, bytesMax: .max, at: now)
            bytes += try Self.bytesRead() - before
            #expect(try store.readPrefetched(region, entriesMax: 100, bytesMax: .max, at: .max) == nil)
            if known == nil { elsewhere += 1 } else { here += 1 }
            var head = ReplayStore.Head(queue: 0, gone: 0)
            if let known {
                head = known
            } else {
                head = try await store.readUntilDamage(region, entriesMax: 100, bytesMax: .max)
            }
            guard !head.entries.isEmpty else { break }
            try await controller.acknowledge(region, through: head.entries.lastPosition)
        }
        #expect(bytes == 0)
        #expect(here > 3 * elsewhere && elsewhere > 3, "\(here) here, \(elsewhere) elsewhere")
        await controller.close()
    }
}
