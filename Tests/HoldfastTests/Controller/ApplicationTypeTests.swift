import Foundation
import Holdfast
import HoldfastTesting
import TestSupport
import Testing

@Suite("The library with an application's types", .throttled) struct ApplicationTypeTests {
    private struct Overdrawn: Error, Equatable { let amount: Int }

    private let directory: TemporaryDirectory
    /// A slice, whose indices do not start at zero, of bytes that are not valid UTF-8.
    private let data = Data([9, 0, 255]).dropFirst()
    private let write = OutstandingWrite(origin: "us", incarnation: 1, sequence: 1, key: [107], value: [0, 255])

    init() throws { directory = try TemporaryDirectory() }

    @Test("Data gives the same write as an array") func writes() {
        #expect(NewWrite.put("k", data) == .put([107], [0, 255]))
        #expect(NewWrite.delete(data) == .delete([0, 255]))
        #expect(OutstandingWrite(origin: "us", incarnation: 1, sequence: 1, key: "k", value: data) == write)
        #expect(OutstandingWrite(origin: "us", incarnation: 1, sequence: 1, key: "k".utf8, value: data) == write)
    }

    @Test("appended Data is queued unchanged") func append() async throws {
        let controller = try await RegionFailoverController.openOrCreate(
            at: directory.appending("store"),
            configuration: FailoverConfiguration(local: "us", regions: ["us", "eu"]),
            options: .testing()
        )
        try await controller.append(key: "k", value: data, to: "eu")
        try await controller.append(key: "k", value: data.reversed(), to: ["eu"])
        #expect(try await controller.drain("eu").entries.map(\.write.value) == [[0, 255], [255, 0]])
        await controller.close()
    }

    @Test("the ledger rethrows an application's error, and stores nothing of that call") func ledger() async throws {
        let ledger = try await AppliedLedger.create(at: directory.appending("ledger"))
        await #expect(throws: Overdrawn(amount: 5)) {
            try await ledger.apply([write], epoch: 4) { [data] _, state in
                try state.set(data, for: "lost")
                throw Overdrawn(amount: 5)
            }
        }
        #expect(ledger.highestEpoch == 0)
        try await ledger.apply([write]) { new, state in
            for write in new { try state.set(Data(write.value), for: write.key) }
        }
        #expect(try await ledger.read { try $0.value(for: "lost") } == nil)
        #expect(try await ledger.read { try $0.value(for: [107]) } == [0, 255])
        await #expect(throws: Overdrawn(amount: 2)) {
            try await ledger.read { state in try state.scan { _, value in throw Overdrawn(amount: value.count) } }
        }
        let refusal = await #expect(throws: HoldfastError.self) {
            try await ledger.apply([]) { _, state in try state.set("v", for: "") }
        }
        #expect(refusal?.code == .tooLarge && refusal?.path == ledger.path)
        await ledger.close()
    }

    @Test("a ledger's call keeps its typed error if the closure throws nothing") func typed() async throws {
        let ledger = try await AppliedLedger.create(at: directory.appending("ledger"))
        func apply() async throws(HoldfastError) -> Int { try await ledger.apply([write]) { new, _ in new.count } }
        #expect(try await apply() == 1)
        await ledger.close()
    }

    @Test("a region is encoded as its name, and an invalid name is a decoding error") func region() throws {
        let json = Data(#"["eu-1"]"#.utf8)
        #expect(try JSONEncoder().encode(["eu-1"] as [RegionID]) == json)
        #expect(try JSONDecoder().decode([RegionID].self, from: json) == ["eu-1"])
        #expect(throws: DecodingError.self) { try JSONDecoder().decode([RegionID].self, from: Data(#"["e u"]"#.utf8)) }
    }

    @Test("an error's localized description has its message") func localized() throws {
        let full: any Error = HoldfastError(code: .full, message: "The queue is full.")
        #expect(full.localizedDescription == "full: The queue is full.")
        let name = "e u"
        let invalid = try #require(throws: (any Error).self) { try RegionID(name) }
        #expect(invalid.localizedDescription.contains("'e u'"))
    }
}
