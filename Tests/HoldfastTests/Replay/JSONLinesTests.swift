import Foundation
import Holdfast
import HoldfastTesting
import TestSupport
import Testing

@Suite("Writes as JSON", .throttled) struct JSONLinesTests {
    private static func bytes(_ random: inout SplitMix64, max: Int = 40) -> [UInt8] {
        let isText = Bool.random(using: &random)
        let words = ["", "a\"b\\", "\u{0}\n\u{7F}\u{85}", "größe", "\u{1F6F0}", "é", "' \u{2028}"]
        if isText { return (0..<3).flatMap { _ in Array((words.randomElement(using: &random) ?? "").utf8) } }
        return (0..<Int.random(in: 0...max, using: &random)).map { _ in .random(in: 0...255, using: &random) }
    }

    private static func write(_ sequence: UInt64, _ random: inout SplitMix64) -> OutstandingWrite {
        OutstandingWrite(
            origin: Bool.random(using: &random) ? "us" : "eu-west-1",
            incarnation: [1, .max, .random(in: 0...(.max), using: &random)].randomElement(using: &random) ?? 1,
            sequence: sequence,
            key: bytes(&random),
            value: bytes(&random, max: 300),
            kind: Bool.random(using: &random) ? .put : .delete,
            timestamp: Bool.random(using: &random)
                ? Timestamp(milliseconds: .random(in: .min ... .max, using: &random)) : nil,
            clock: Bool.random(using: &random) ? bytes(&random) : []
        )
    }

    @Test("a write is the same after JSONEncoder and JSONDecoder", arguments: 0..<20 as Range<UInt64>)
    func codable(seed: UInt64) throws {
        var random = SplitMix64(seed: seed)
        let writes = (0..<50).map { _ in Self.write(.random(in: 0...(.max), using: &random), &random) }
        let data = try JSONEncoder().encode(writes)
        #expect(try JSONDecoder().decode([OutstandingWrite].self, from: data) == writes, "seed \(seed)")
    }

    @Test("the receiver of a batch's lines gets its entries, also with JSONDecoder", arguments: 0..<4 as Range<UInt64>)
    func lines(seed: UInt64) async throws {
        var random = SplitMix64(seed: seed)
        let directory = try TemporaryDirectory()
        let controller = try await RegionFailoverController.create(
            at: directory.appending("store"),
            configuration: FailoverConfiguration(local: "us", regions: ["us", "eu"]),
            options: .testing()
        )
        let writes = (1...60 as ClosedRange<UInt64>).map { Self.write($0, &random) }
        try await controller.append(writes, to: "eu")
        var received: [QueueEntry] = []
        for try await batch in controller.batches(for: "eu", entriesMax: 25) {
            let body = batch.jsonLines
            let entries = try [QueueEntry](jsonLines: body)
            #expect(entries == Array(batch.entries), "seed \(seed)")
            let lines = body.split(separator: UInt8(ascii: "\n"))
            let decoded = try lines.map { try JSONDecoder().decode(OutstandingWrite.self, from: Data($0)) }
            #expect(decoded == entries.map(\.write), "seed \(seed)")
            // The encoder writes the same members as the line.
            for (line, write) in zip(lines, decoded) {
                var object = try #require(try JSONSerialization.jsonObject(with: Data(line)) as? [String: AnyHashable])
                for name in ["region", "position", "enqueuedAtMs"] { #expect(object.removeValue(forKey: name) != nil) }
                let own = try JSONSerialization.jsonObject(with: JSONEncoder().encode(write))
                #expect(own as? [String: AnyHashable] == object, "seed \(seed)")
            }
            received += entries
            try await batch.acknowledge()
        }
        #expect(received.map(\.write) == writes, "seed \(seed)")
        await controller.close()
    }

    private static let good =
        #"{"region":"eu","position":7,"origin":"us","incarnation":1,"sequence":2,"key":"k","value":"v","enqueuedAtMs":5}"#

    @Test(
        "a body with an invalid line is refused as a whole, and the error names the line and the fault",
        arguments: [
            (#""position":7,"#, "", "position"), (#""sequence":2,"#, "", "sequence"), (#""v""#, "5", "value"),
            (#""k","#, #""k""#, "JSON"), (#""us""#, #""u s""#, "origin"),
        ]
    )
    func refused(part: String, other: String, fault: String) throws {
        #expect(try [QueueEntry](jsonLines: "\(Self.good)\n\(Self.good)\n".utf8).map(\.position) == [7, 7])
        let body = Self.good + "\n" + Self.good.replacingOccurrences(of: part, with: other) + "\n"
        let error = #expect(throws: HoldfastError.self) { try [QueueEntry](jsonLines: body.utf8) }
        #expect(error?.code == .invalidConfiguration)
        #expect(error?.message.contains("Line 2") == true && error?.message.contains(fault) == true, "\(error as Any)")
    }

    @Test("decoding refuses a member that is missing, invalid or given twice, and names it") func members() throws {
        func decode(_ change: (inout [String: Any]) -> Void) throws -> OutstandingWrite {
            var object: [String: Any] = [
                "origin": "us", "incarnation": 1, "sequence": 2, "key": "k", "valueHex": "00fF",
            ]
            change(&object)
            return try JSONDecoder().decode(
                OutstandingWrite.self,
                from: JSONSerialization.data(withJSONObject: object)
            )
        }
        #expect(try decode { _ in }.value == [0, 255])
        #expect(try decode { ($0["valueHex"], $0["kind"]) = (nil, "delete") }.value == [])
        let faults: [(String, Any?)] = [
            ("origin", "u s"), ("sequence", nil), ("incarnation", "x"), ("kind", "drop"), ("keyBase64", "AA=="),
            ("valueHex", "0"), ("clockBase64", "AB=="), ("key", nil), ("valueHex", nil),
            ("key", String(repeating: "k", count: OutstandingWrite.keySizeMax + 1)),
        ]
        for (name, value) in faults {
            let error = #expect(throws: DecodingError.self, "\(name)") { try decode { $0[name] = value } }
            let word = name.prefix { $0.isLowercase }
            #expect("\(error as Any)".contains(word), "\(name): \(error as Any)")
        }
    }

    @Test("a batch has the epoch of its controller, also after a failover and a restart") func epoch() async throws {
        let directory = try TemporaryDirectory()
        let path = directory.appending("store")
        var controller = try await RegionFailoverController.create(
            at: path,
            configuration: FailoverConfiguration(local: "us", regions: ["us", "eu"]),
            options: .testing()
        )
        let write = OutstandingWrite(origin: "us", incarnation: 1, sequence: 1, key: "k", value: "v")
        try await controller.append([write], to: "eu")
        func epoch() async throws -> UInt64? {
            var batches = controller.batches(for: "eu").makeAsyncIterator()
            return try await batches.next()?.epoch
        }
        #expect(try await epoch() == 1)
        try await controller.demoteAndPromote("us")
        #expect(try await epoch() == 2)
        await controller.close()
        controller = try await RegionFailoverController.open(at: path, options: .testing())
        #expect(try await epoch() == 2)
        await controller.close()
    }
}
