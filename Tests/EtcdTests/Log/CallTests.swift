#if Etcd
@testable import EtcdLog
import HoldfastEtcdProtocol
import HoldfastTesting
import NIOCore
import NIOEmbedded
import TestSupport
import Testing

@Suite("Calls to a member of etcd", .timeout(minutes: 5), .withServers, .integration(needs: "etcd"))
struct CallTests {
    private static func frame(type: UInt8, flags: UInt8, _ payload: [UInt8]) -> [UInt8] {
        [0, UInt8(payload.count >> 8), UInt8(payload.count & 255), type, flags, 0, 0, 0, 1] + payload
    }

    @Test(
        "PINGs are removed and answered later wherever the bytes are split, and other frames pass unchanged",
        arguments: 1...200
    )
    func pings(seed: UInt64) throws {
        var generator = SplitMix64(seed: seed)
        var (sent, passed, answers): ([UInt8], [UInt8], [UInt8]) = ([], [], [])
        for _ in 0..<Int.random(in: 1...20, using: &generator) {
            let payload = (0..<Int.random(in: 0...600, using: &generator)).map { _ in
                UInt8.random(in: 0...255, using: &generator)
            }
            switch Int.random(in: 0...3, using: &generator) {
            case 0:
                let ping = (0..<8).map { _ in UInt8.random(in: 0...255, using: &generator) }
                sent += Self.frame(type: 6, flags: 0, ping)
                answers += Self.frame(type: 6, flags: 1, ping)
            case 1:
                // The answer to a PING of ours.
                let frame = Self.frame(type: 6, flags: 1, [1, 2, 3, 4, 5, 6, 7, 8])
                sent += frame
                passed += frame
            case 2:
                // A frame of this type with a wrong length is no PING: the HTTP/2 handler refuses it.
                let frame = Self.frame(type: 6, flags: 0, Array(payload.prefix(7)))
                sent += frame
                passed += frame
            default:
                let frame = Self.frame(type: UInt8.random(in: 0...5, using: &generator), flags: 0, payload)
                sent += frame
                passed += frame
            }
        }
        let channel = EmbeddedChannel(handler: ByteToMessageHandler(PingDecoder()))
        var rest = sent[...]
        while !rest.isEmpty {
            let count = Int.random(in: 1...min(rest.count, 40), using: &generator)
            try channel.writeInbound(ByteBuffer(bytes: rest.prefix(count)))
            rest = rest.dropFirst(count)
        }
        #expect(try channel.readOutbound(as: ByteBuffer.self) == nil)
        channel.embeddedEventLoop.advanceTime(by: PingDecoder.delay)
        var (read, written): ([UInt8], [UInt8]) = ([], [])
        while let buffer = try channel.readInbound(as: ByteBuffer.self) { read += Array(buffer.readableBytesView) }
        while let buffer = try channel.readOutbound(as: ByteBuffer.self) { written += Array(buffer.readableBytesView) }
        #expect(read == passed, "seed \(seed)")
        #expect(written == answers, "seed \(seed)")
        _ = try channel.finish()
    }

    /// Makes one call after the other, because etcd has only one PING in flight: so each call gets one.
    @Test("PINGs of a real etcd end no connection: 1,500 calls succeed without a retry")
    func manyCalls() async throws {
        let cluster = try await EtcdCluster()
        let log = try cluster.log()
        var request = WireRangeRequest()
        request.key = .init(log.keys.head.bytes)
        for _ in 0..<1500 { _ = try await log.cluster.current.call(.range, request, Call(timeout: .seconds(60))) }
        await log.close()
    }
}
#endif
