import Foundation
import Holdfast
import HoldfastStoreTools
import HoldfastTesting
import ReplayStore
import TestSupport
import Testing

@Suite("A flipped bit in the data file", .throttled) struct DamageTests {
    /// A closed store of five blocks, and its bytes.
    private func store() async throws -> (Deployment, Data) {
        let deployment = try await Deployment()
        for start in stride(from: 1 as UInt64, through: 1025, by: 256) {
            try await deployment.controller.append((start..<(start + 256)).map { write($0, "key") }, to: "eu-west-1")
        }
        await deployment.controller.close()
        return (deployment, try Data(contentsOf: URL(fileURLWithPath: deployment.path + "/data.mdb")))
    }

    /// Reads all entries that can be read, and returns their sequences, the error, and the number of lost entries.
    private func read(_ deployment: Deployment) async throws -> (
        sequences: [UInt64], error: HoldfastError?, lost: UInt64
    ) {
        let controller = try await RegionFailoverController.open(
            at: deployment.path,
            options: Deployment.options,
            time: deployment.time
        )
        var sequences: [UInt64] = []
        var failure: HoldfastError?
        do {
            for try await batch in controller.batches(for: "eu-west-1") {
                sequences += batch.entries.map(\.write.sequence)
                try await batch.acknowledge()
            }
        } catch {
            failure = error
        }
        // Another region, and a new write for this one, are not blocked.
        #expect(try await controller.append([write(1)], to: "ap-northeast-1").accepted == 1)
        #expect(try await controller.append([write(5000)], to: "eu-west-1").accepted == 1)
        let lost = try await controller.statistics().first { $0.region == "eu-west-1" }?.lost ?? 0
        await controller.close()
        return (sequences, failure, lost)
    }

    @Test("a flipped bit in a region's replay settings blocks only that replay, until they are set again")
    func settings() async throws {
        let deployment = try await Deployment()
        let region: RegionID = "eu-west-1"
        var settings = ReplaySettings.standard
        settings.attemptsMax = 5
        try await deployment.controller.setReplaySettings(settings, for: region)
        try await deployment.controller.append([write(1)], to: region)
        await deployment.controller.close()
        let path = deployment.path + "/data.mdb"
        var bytes = try Data(contentsOf: URL(fileURLWithPath: path))
        let key = Data("p\(region)".utf8)
        var start = bytes.startIndex
        while let place = bytes.range(of: key, in: start..<bytes.endIndex) {
            bytes[place.upperBound + 3] ^= 4
            start = place.upperBound
        }
        try #require(start > bytes.startIndex)
        try bytes.write(to: URL(fileURLWithPath: path))
        let findings = try StoreCheck.run(deployment.path, level: .quick).findings
        #expect(findings.map(\.code) == ["settings"] && findings.first?.region == region)
        let controller = try await RegionFailoverController.open(
            at: deployment.path,
            options: Deployment.options,
            time: deployment.time
        )
        #expect(try await controller.append([write(2)], to: region).accepted == 1)
        #expect(try await controller.append([write(2)], to: "us-east-1").accepted == 1)
        #expect(await code { try await controller.replaySettings(for: region) } == .damaged)
        #expect(try await controller.replaySettings(for: "us-east-1") == .standard)
        try await controller.setReplaySettings(settings, for: region)
        #expect(try await controller.replaySettings(for: region) == settings)
        #expect(try await controller.drain(region).entries.map(\.write.sequence) == [1, 2])
        await controller.close()
        #expect(try StoreCheck.run(deployment.path, level: .full).findings == [])
    }

    @Test(
        "a flipped bit in a key of a queue loses no entry, and blocks no caller",
        arguments: Rounds.sample(0..<64, step: 7)
    )
    func keys(bit: Int) async throws {
        let (deployment, whole) = try await store()
        let damaged = try whole.flipped(1 << UInt8(bit % 8), at: bit / 8, ofBlock: 513)
        try damaged.write(to: URL(fileURLWithPath: deployment.path + "/data.mdb"))
        let outcome = try await read(deployment)
        let isClean = try StoreCheck.run(deployment.path, level: .full).isClean
        // The block itself contains its position.
        #expect(outcome.error == nil, "bit \(bit)")
        #expect(outcome.sequences == Array(1...1280), "bit \(bit)")
        #expect(outcome.lost == 0, "bit \(bit)")
        #expect(isClean, "bit \(bit)")
    }

    @Test(
        "a flipped bit in a queue's last key loses no entry, also if more are appended",
        arguments: Rounds.sample(0..<64, step: 7)
    )
    func lastKey(bit: Int) async throws {
        let (deployment, whole) = try await store()
        let damaged = try whole.flipped(1 << UInt8(bit % 8), at: bit / 8, ofBlock: 1025)
        try damaged.write(to: URL(fileURLWithPath: deployment.path + "/data.mdb"))
        var options = Deployment.options
        // The appends go to the data file, to the journal, or to both with a checkpoint beside them.
        (options.transactionsBeforeJournal, options.journalFileBytes) = (bit % 3 * 2, bit % 2 == 0 ? 8 << 10 : 1 << 20)
        let path = deployment.path
        let controller = try await RegionFailoverController.open(at: path, options: options, time: deployment.time)
        for sequence in 1281...1286 as ClosedRange<UInt64> {
            #expect(try await controller.append([write(sequence)], to: "eu-west-1").accepted == 1, "bit \(bit)")
        }
        await controller.close()
        let outcome = try await read(deployment)
        #expect(outcome.error == nil, "bit \(bit)")
        #expect(outcome.sequences == Array(1...1286), "bit \(bit)")
        #expect(outcome.lost == 0, "bit \(bit)")
        #expect(try StoreCheck.run(path, level: .full).isClean, "bit \(bit)")
    }

    @Test(
        "a damaged key that equals the next position blocks no append, and costs no entry",
        arguments: [0, 1, 3, .max],
        [false, true]
    )
    func equalKey(transactionsBeforeJournal: Int, isClosedBetween: Bool) async throws {
        let (deployment, whole) = try await store()
        // This bit changes the key 513 to 1537.
        let damaged = try whole.flipped(4, at: 6, ofBlock: 513)
        try damaged.write(to: URL(fileURLWithPath: deployment.path + "/data.mdb"))
        var options = Deployment.options
        options.transactionsBeforeJournal = transactionsBeforeJournal
        let (path, region): (String, RegionID) = (deployment.path, "eu-west-1")
        func open() async throws -> RegionFailoverController {
            try await RegionFailoverController.open(at: path, options: options, time: deployment.time)
        }
        var controller = try await open()
        _ = try await controller.append((1281...1536).map { write($0, "key") }, to: region)
        for sequence in 1537...1540 as ClosedRange<UInt64> {
            // Another region's writes can be in the same transaction.
            #expect(try await controller.append([write(sequence)], to: [region, "us-east-1"])[0].accepted == 1)
        }
        if isClosedBetween {
            await controller.close()
            controller = try await open()
        }
        var sequences: [UInt64] = []
        for try await batch in controller.batches(for: region, entriesMax: 100) {
            sequences += batch.entries.map(\.write.sequence)
            try await batch.acknowledge()
        }
        #expect(sequences == Array(1...1540))
        #expect(try await controller.statistics().first { $0.region == region }?.lost == 0)
        await controller.close()
        #expect(try StoreCheck.run(path, level: .full).isClean)
    }

    @Test("a flipped bit in a block loses only that block, and its positions are reported", arguments: [0, 1, 2, 3, 4])
    func blocks(number: Int) async throws {
        let (deployment, whole) = try await store()
        let first = UInt64(number * 256 + 1)
        let damaged = try whole.flipped(4, at: 72, ofBlock: first)
        try damaged.write(to: URL(fileURLWithPath: deployment.path + "/data.mdb"))
        let check = try StoreCheck.run(deployment.path, level: .full)
        #expect(check.findings.map(\.first) == [first])
        #expect(check.findings.map(\.last) == [first + 255])
        let outcome = try await read(deployment)
        #expect(outcome.error == nil)
        #expect(outcome.lost == 256)
        #expect(outcome.sequences == (1...1280).filter { $0 < first || $0 > first + 255 })
        #expect(try StoreCheck.run(deployment.path, level: .full).isClean)
    }
}
