import Dispatch
import Foundation
import Holdfast
import HoldfastTesting
import ReplayStore
import TestSupport
import Testing

@testable import HoldfastTool

@Suite("Reading a queue while its small blocks are merged", .throttled) struct MergedSnapshotTests {
    /// Runs `body` on a thread of its own, since it waits for this task.
    private func besides<Value: Sendable>(_ body: @escaping @Sendable () throws -> Value) async throws -> Value {
        try await withCheckedThrowingContinuation { waiting in
            DispatchQueue.global().async { waiting.resume(with: Result { try body() }) }
        }
    }

    @Test("every entry is read once, and no position is missing", arguments: Rounds.quarter([false, true]))
    func whole(isReverse: Bool) async throws {
        let directory = try TemporaryDirectory()
        let path = directory.appending("store")
        var options = StoreOptions.testing(compressionLevel: 0, logger: .silent)
        // The first 1,400 writes fit into one file of the journal, and take more than one look.
        options.journalFileBytes = 6 << 20
        let controller = try await RegionFailoverController.create(
            at: path,
            configuration: FailoverConfiguration(local: "us", regions: ["us", "eu"]),
            options: options
        )
        for sequence in 1...1400 as ClosedRange<UInt64> {
            try await controller.append([Noise.write(sequence, 800)], to: "eu")
        }
        let merged = DispatchSemaphore(value: 0)
        let (begun, begin) = AsyncStream.makeStream(of: Void.self)
        async let found = besides {
            let reader = try StoreReader.open(path)
            let row = try #require(try reader.withSnapshot { (view) throws(HoldfastError) in try view.regionRow("eu") })
            let queue = QueueReader(reader, "eu", row, beyond: nil)
            var (positions, gaps) = ([] as [UInt64], [] as [ClosedRange<UInt64>])
            func take(_ block: QueueReader.Block) throws -> Bool {
                if positions.isEmpty {
                    begin.yield()
                    merged.wait()
                }
                switch block {
                case .entries(let entries):
                    let read = entries.map(\.position).filter { $0 <= 1400 }
                    positions += isReverse ? read.reversed() : read
                case .gap(let range): gaps.append(range)
                case .damaged(let position, let reason): Issue.record("\(position): \(reason)")
                }
                return true
            }
            if isReverse { try queue.scanBackward(1...1400, take) } else { try queue.scanForward(1...1400, take) }
            return (positions, gaps)
        }
        for await _ in begun { break }
        for sequence in 1401...2800 as ClosedRange<UInt64> {
            try await controller.append([Noise.write(sequence, 800)], to: "eu")
        }
        merged.signal()
        let (positions, gaps) = try await found
        #expect(positions == (isReverse ? Array((1...1400).reversed()) : Array(1...1400)))
        #expect(gaps == [])
        await controller.close()
    }
}
