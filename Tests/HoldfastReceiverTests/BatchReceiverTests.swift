import Holdfast
import HoldfastPlatform
import HoldfastTesting
import HoldfastTextFormats
import HoldfastZstd
import TestSupport
import Testing

@testable import HoldfastCore
@testable import HoldfastReceiver

@Suite("The receiver of batches", .timeout(minutes: 10), .throttled) struct BatchReceiverTests {
    private struct Failed: Error {}

    private let time = ManualTime()
    private let receiver: BatchReceiver
    private let applied = Lock<[UInt64]>([])

    init() {
        receiver = BatchReceiver(window: 4, bodyBytesMax: 1 << 20, ReorderBuffer(heldBytesMax: 1000, time: time))
    }

    private static func lines(_ positions: ClosedRange<UInt64>) -> [UInt8] {
        positions.flatMap { position in
            let entry = QueueEntry(position: position, enqueuedAt: Timestamp(milliseconds: 1), write: write(position))
            return entry.json("eu", .base64).text + [UInt8(ascii: "\n")]
        }
    }

    private func post(_ body: [UInt8], _ headers: [String: String]) async -> BatchReceiver.Response {
        await receiver.receive(headers: headers.map { ($0, $1) }, body: body, from: .anybody) { entries in
            applied.withLock { $0 += entries.map(\.position) }
        }
    }

    private func post(_ position: UInt64, stream: String = "a", after: UInt64? = nil) async -> Int {
        var headers = ["HOLDFAST-STREAM": stream]
        headers["holdfast-after"] = after.map { "\($0)" }
        return await post(Self.lines(position...position), headers).status
    }

    @Test("only a request with the token is applied, and a receiver without one accepts nobody") func tokens() async {
        let cases: [(given: String?, token: String?, status: Int)] = [
            ("Bearer secret", "secret", 200), ("bearer secret", "secret\n", 200), (nil, "secret", 401),
            ("Bearer secreT", "secret", 401), ("Bearer secre", "secret", 401), ("Basic secret", "secret", 401),
            (nil, nil, 401), ("Bearer secret", nil, 401), ("Bearer ", "", 401),
        ]
        for (given, token, status) in cases {
            var isApplied = false
            let caller = Caller(authorization: given, expecting: token)
            let response = await receiver.receive(headers: [], body: Self.lines(1...1), from: caller) { _ in
                isApplied = true
            }
            #expect(response.status == status && isApplied == (status == 200), "\(given ?? "") for \(token ?? "")")
        }
    }

    @Test("a batch that arrives early is applied after its predecessor") func order() async throws {
        #expect(await post(1) == 200)
        async let fourth = post(4, after: 3)
        async let third = post(3, after: 2)
        try await until { receiver.reorderBuffer.heldBatches == 2 }
        #expect(await post(2, after: 1) == 200)
        #expect(await [third, fourth] == [200, 200])
        #expect(applied.withLock { $0 } == [1, 2, 3, 4])
    }

    @Test("one batch is applied at a time, and another request gives up after five seconds") func turns() async throws {
        let (isRunning, gate) = (Lock(false), QueueSignal())
        async let first = receiver.receive(headers: [(String, String)](), body: Self.lines(1...2), from: .anybody) {
            _ in
            isRunning.withLock { $0 = true }
            await gate.wait(for: nil, after: 0)
        }
        try await until { isRunning.withLock { $0 } }
        async let repeated = post(Self.lines(1...2), [:])
        async let probe = post([], [:])
        try await until { time.sleepers == 2 }
        time.advance(milliseconds: 5000)
        #expect(await [repeated.status, probe.status] == [503, 503] && applied.withLock(\.isEmpty))
        gate.end()
        #expect(await first.headers["Holdfast-Applied"] == "eu/2")
        #expect(await post(3) == 200)
    }

    @Test("a ledger skips repeated writes, records the epoch, and reports a write that it lacks") func once()
        async throws
    {
        let directory = try TemporaryDirectory()
        let ledger = try await AppliedLedger.create(at: directory.appending("ledger"))
        func missing(_ body: [UInt8], confirmed: UInt64, epoch: Int = 2) async throws -> String? {
            let headers = [("Holdfast-Confirmed", write(confirmed).identity.text), ("Holdfast-Epoch", "\(epoch)")]
            let response = try await receiver.receiveOnce(headers: headers, body: body, from: .anybody) { batch in
                try await batch.apply(recordingIn: ledger) { new in applied.withLock { $0 += new.map(\.sequence) } }
            }
            #expect(response.status == 200 && response.headers["Holdfast-Epoch"] == "2")
            return response.headers["Holdfast-Missing"]
        }
        #expect(try await missing(Self.lines(2...3), confirmed: 1) == write(1).identity.text)
        #expect(try await missing(Self.lines(3...4), confirmed: 3, epoch: 1) == nil)
        #expect(try await missing([], confirmed: 5) == write(5).identity.text)
        #expect(applied.withLock { $0 } == [2, 3, 4] && ledger.highestEpoch == 2)
        let skipped = await receiver.receiveOnce(headers: [(String, String)](), body: Self.lines(5...5), from: .anybody)
        { _ in }
        #expect(skipped.status == 503)
        await ledger.close()
    }

    @Test("the positions of another stream admit no batch") func streams() async {
        #expect(await post(9) == 200)
        #expect(await post(2, stream: "b", after: 1) == 425)
        #expect(applied.withLock { $0 } == [9])
    }

    @Test("a batch is held for a bounded time and within bounded memory") func bounds() async throws {
        #expect(await post(1) == 200)
        #expect(await post(Self.lines(3...30), ["Holdfast-Stream": "a", "Holdfast-After": "2"]).status == 425)
        async let third = post(3, after: 2)
        try await until { time.sleepers == 1 }
        time.advance(milliseconds: ReorderBuffer.idleMilliseconds)
        #expect(await third == 425)
        #expect(applied.withLock { $0 } == [1] && receiver.reorderBuffer.heldBatches == 0)
    }

    @Test("a batch that fails releases its successors without applying them") func failure() async throws {
        #expect(await post(1) == 200)
        async let third = post(3, after: 2)
        try await until { receiver.reorderBuffer.heldBatches == 1 }
        await #expect(throws: Failed.self) {
            try await receiver.receive(headers: [("Holdfast-Stream", "a")], body: Self.lines(2...2), from: .anybody) {
                _ in
                throw Failed()
            }
        }
        #expect(await third == 425)
        #expect(applied.withLock { $0 } == [1])
    }

    @Test("a probe gets the announcements, and a compressed batch is decoded") func negotiation() async throws {
        let probe = await post([], ["Holdfast-Probe": "1"])
        let features = ReceiverFeatures(headers: Dictionary(probe.headers.map { ($0.lowercased(), $1) }) { $1 })
        #expect(probe.status == 200 && features.acceptsZstd && features.window == 4)
        let frames = try [1...50, 51...60].flatMap { try #require(ContentCoding.encode(Self.lines($0))) }
        #expect(await post(frames, ["Content-Encoding": " ZSTD"]).status == 200)
        #expect(applied.withLock { $0 } == Array(1...60))
    }

    @Test(
        "only a header that accepts zstd counts as its announcement",
        arguments: ["zstd": true, "gzip, ZSTD ;q=0.5": true, "zstd;q=0": false, "gzip": false, "*": false, "": false]
    )
    func announcement(header: String, isAccepted: Bool) {
        #expect(ReceiverFeatures(headers: ["accept-encoding": header]).acceptsZstd == isAccepted)
    }

    @Test("a body that would decode to 8 GiB is refused, whether or not it declares its size") func bomb() async throws
    {
        // RFC 8878, section 3.1.1: each of these blocks repeats one byte 128 Ki times, and the last one has the lowest
        // bit set.
        let blocks: [UInt8] =
            Array(repeatElement([0x02, 0x00, 0x10, 0x20], count: 65_535).joined()) + [0x03, 0x00, 0x10, 0x20]
        let magic: [UInt8] = [0x28, 0xB5, 0x2F, 0xFD]
        for header: [UInt8] in [[0x00, 0x58], [0xC0, 0x58, 0, 0, 0, 0, 2, 0, 0, 0]] {
            #expect(await post(magic + header + blocks, ["Content-Encoding": "zstd"]).status == 413)
        }
        for (size, status) in [(1 << 20, 200), ((1 << 20) + 1, 413)] {
            let frame = try #require(ContentCoding.encode(Array(repeating: UInt8(ascii: "\n"), count: size)))
            #expect(await post(frame, ["Content-Encoding": "zstd"]).status == status)
        }
    }

    @Test("a malformed request applies nothing") func malformed() async throws {
        let lines = Self.lines(1...20)
        let frame = try #require(ContentCoding.encode(lines))
        for length in 1..<frame.count {
            #expect(await post(Array(frame.prefix(length)), ["Content-Encoding": "zstd"]).status == 400, "\(length)")
        }
        #expect(await post(frame, [:]).status == 400)
        #expect(await post(lines, ["Content-Encoding": "gzip"]).status == 415)
        #expect(await post(lines, ["Holdfast-After": "0"]).status == 400)
        #expect(await post(lines, ["Holdfast-Stream": "a", "Holdfast-After": "-1"]).status == 400)
        #expect(await post(lines, ["Holdfast-Stream": String(repeating: "a", count: 65)]).status == 400)
        #expect(await post(lines + repeatElement(0x20, count: 1 << 20), [:]).status == 413)
        #expect(applied.withLock { $0.isEmpty })
    }
}
