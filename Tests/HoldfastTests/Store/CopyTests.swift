import Foundation
import HoldfastTesting
import Platform
import StoreTools
import TestSupport
import Testing

@testable import Holdfast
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
        arguments: [[100_000], [20], [300_000, 20, 100_000, 5_000]]
    )
    func copies(sizes: [Int]) async throws {
        let limits = QueueLimits(entriesMax: 100, overflow: .dropOldest)
        let deployment = try await Deployment(limits: limits, options: .small)
        // The store watches for copies once it has created its journal, which takes some transactions.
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
            let outcome = try await Tool.runBeside(["-a", deployment.path, copy], program: "/bin/cp")
            #expect(outcome.status == 0, "\(outcome.talk)")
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

    @Test("the openings of a directory and of its files are told") func events() throws {
        let directory = try TemporaryDirectory()
        let events = try #require(DirectoryEvents(directory.path))
        #expect(events.read() == [])
        _ = try FileSystem.names(in: directory.path)
        try Data([1]).write(to: URL(fileURLWithPath: directory.appending("a file")))
        #expect(events.read().first == DirectoryEvents.Event(name: "", isOpening: true))
        _ = try Data(contentsOf: URL(fileURLWithPath: directory.appending("a file")))
        let names = events.read().map(\.name)
        #expect(Set(names) == ["a file"])
    }
}
