import Foundation
import Holdfast
import HoldfastHTTP
import HoldfastTesting
import TestSupport
import Testing

@Suite("The HTTP sink", .timeout(minutes: 10), .throttled, .needsPython) struct HTTPSinkTests {
    private let directory: TemporaryDirectory
    private let region: LoopbackRegion
    private let controller: RegionFailoverController

    /// Starts a region, and queues one write for it.
    init() async throws {
        directory = try TemporaryDirectory()
        region = try LoopbackRegion(directory.appending("region"))
        controller = try await RegionFailoverController.create(
            at: directory.appending("store"),
            configuration: FailoverConfiguration(local: "us", regions: ["us", "eu"]),
            options: .testing()
        )
        try await controller.append(key: "k", value: "v", to: "eu")
    }

    @Test("a region is unreachable only if nothing was sent to it") func unreachable() async throws {
        let batch = try await firstBatch()
        // No program listens at port 1. A TLS connection to a server without TLS fails before the request.
        let secure = region.address.replacing("http:", with: "https:")
        for address in ["http://127.0.0.1:1/", secure + "/200"] {
            #expect(try await failure(of: batch, to: address).isUnreachable, "\(address)")
        }
        for path in ["429", "502", "503", "504", "broken", "garbage", "headless"] {
            #expect(try await !failure(of: batch, to: "\(region.address)/\(path)").isUnreachable, "\(path)")
        }
        await controller.close()
    }

    @Test("the answers of load balancers for a server that is away blame no write, and are no sign of life")
    func faults() async throws {
        let batch = try await firstBatch()
        let proxies = [421, 499, 502, 503, 504] + Array(520...530) + [598, 599]
        for status in proxies + [408, 425, 429, 507, 509] {
            let address = "\(region.address)/\(status)"
            let failure = try await failure(of: batch, to: address)
            // Only 429 says that the region is overloaded.
            #expect((failure.retryAfterMilliseconds != nil) == (status == 429), "\(status)")
            #expect(failure.isSignOfLife == (status == 429), "\(status)")
            let sink = HTTPSink(url: try #require(URL(string: address)))
            let isHeard = (try? await sink.probe()) != nil
            #expect(isHeard == !proxies.contains(status), "\(status)")
        }
        for status in [400, 409, 413, 422, 500] {
            let sink = HTTPSink(url: try #require(URL(string: "\(region.address)/\(status)")))
            let thrown = await #expect(throws: (any Error).self) { try await sink.send(batch) }
            #expect(!(thrown is RegionUnavailable), "\(status)")
            try await sink.probe()
        }
        await controller.close()
    }

    @Test("after a gateway error, a 429 is no sign of life until the server has responded") func limited() async throws
    {
        let batch = try await firstBatch()
        var sink = HTTPSink(url: try #require(URL(string: region.address)))
        for (before, isAlive) in [("502", false), ("429", false), ("500", true), ("429", true)] {
            sink.url = try #require(URL(string: "\(region.address)/\(before)"))
            try? await sink.send(batch)
            sink.url = try #require(URL(string: "\(region.address)/429"))
            #expect(((try? await sink.probe()) != nil) == isAlive, "after \(before)")
            let failure = await #expect(throws: RegionUnavailable.self) { try await sink.send(batch) }
            #expect(failure?.isSignOfLife == isAlive, "after \(before)")
        }
        await controller.close()
    }

    @Test("a redirect, or a response about credentials, a proxy or the path, blames no write and is no sign of life")
    func misconfigured() async throws {
        let batch = try await firstBatch()
        for status in [301, 302, 307, 401, 403, 404, 405, 407, 410, 414, 415, 431, 501, 511] {
            #expect(try await failure(of: batch, to: "\(region.address)/\(status)").isUnreachable, "\(status)")
            await #expect(throws: RegionUnavailable.self, "\(status)") { try await sink("\(status)").probe() }
        }
        var invalid = try sink("200")
        invalid.headers = ["Authorization": "Bearer token\n"]
        await #expect(throws: RegionUnavailable.self) { try await invalid.send(batch) }
        await controller.close()
    }

    @Test("a probe succeeds only if the service answers, also one that fails on an empty batch") func probes()
        async throws
    {
        for path in ["dead_behind_filter", "dead_behind_cors", "dead_behind_resets", "308"] {
            await #expect(throws: RegionUnavailable.self, "\(path)") { try await sink(path).probe() }
        }
        for path in ["crashes_on_empty", "crashes_behind_proxy", "204"] { try await sink(path).probe() }
        await controller.close()
    }

    @Test("an endless answer ends the request, and counts only if its headers are complete") func endless() async throws
    {
        let batch = try await firstBatch()
        // The server must be faster than the client at least once.
        for _ in 0..<20 { try await sink("endless").send(batch) }
        await #expect(throws: RegionUnavailable.self) { try await sink("endless_redirect").send(batch) }
        await #expect(throws: RegionUnavailable.self) { try await sink("endless_headers").send(batch) }
        await controller.close()
    }

    @Test("a region that stalls delays no other, and a link gives up on it") func stalled() async throws {
        let batch = try await firstBatch()
        let (silent, stalled) = (try sink("silent"), try sink("stalled"))
        let waiting = Task { try await silent.send(batch) }
        try await until { try !region.requests().isEmpty }
        async let accepted: Void = stalled.send(batch)
        try await sink("200").send(batch)
        await #expect(throws: RegionUnavailable.self) { try await HTTPLink(urls: [silent.url]).send([1]) }
        try await accepted
        waiting.cancel()
        await #expect(throws: CancellationError.self) { try await waiting.value }
        await controller.close()
    }

    @Test("an interim answer is skipped, and a date in Retry-After counts from the answer's own date")
    func interim() async throws {
        let failure = try await failure(of: try await firstBatch(), to: region.address + "/hinted")
        #expect(failure.retryAfterMilliseconds == 90_000)
        await controller.close()
    }

    @Test("a large batch arrives whole, without a wait for consent") func large() async throws {
        try await controller.append(key: "large", value: String(repeating: "ä\0", count: 300_000), to: "eu")
        let batch = try await firstBatch()
        try #require(batch.jsonLines.count > 1 << 20)
        try await sink("200").send(batch)
        #expect(FileManager.default.contents(atPath: directory.appending("region/received")) == Data(batch.jsonLines))
        #expect((try region.requests().first?["headers"] as? [String: String])?.keys.contains("expect") == false)
        await controller.close()
    }

    @Test("batches share one connection") func reused() async throws {
        let batch = try await firstBatch()
        for _ in 0..<5 { try await sink("200").send(batch) }
        #expect(Set(try region.requests().compactMap { $0["port"] as? Int }).count == 1)
        await controller.close()
    }

    @Test("a request can be cancelled at any moment, also while its answer arrives", arguments: [200, 308, 401])
    func cancelled(status: Int) async throws {
        let sink = HTTPSink(url: try #require(URL(string: "\(region.address)/\(status)")))
        for _ in 0..<60 {
            // The first answer cancels the other requests, just as their own answers arrive.
            await withTaskGroup { group in
                for _ in 0..<4 { group.addTask { try? await sink.probe() } }
                _ = await group.next()
                group.cancelAll()
            }
        }
        #expect(try region.probes().count >= 60)
        await controller.close()
    }

    @Test("a region that was away gets its first write when it answers a probe, without heartbeats")
    func returns() async throws {
        // Only a probe can end the wait after a failure.
        let settings = ReplaySettings(backoffBaseMilliseconds: .max, backoffMaxMilliseconds: .max)
        try await controller.setReplaySettings(settings, for: "eu")
        let url = try #require(URL(string: region.address + "/gate"))
        let service = ReplayService(controller, sinks: ["eu": HTTPSink(url: url).sink])
        let running = Task { try await service.run() }
        try await until { try !region.requests().isEmpty && region.probes().count >= 3 }
        try region.open()
        try await until { try await controller.pendingCount(for: "eu") == 0 }
        service.shutDown()
        try await running.value
        await controller.close()
    }

    @Test("the user's headers are sent, also another content type") func headers() async throws {
        let batch = try await firstBatch()
        let url = try #require(URL(string: region.address + "/typed"))
        let given = [
            "content-type": "application/json", "X-Trace": "7", "Content-Length": "5", "Holdfast-Epoch": "3",
            "X-Empty": "",
        ]
        try await HTTPSink(url: url, headers: given).send(batch)
        try await HTTPSink(url: url, headers: given).probe()
        for request in try region.requests() + region.probes() {
            let headers = try #require(request["headers"] as? [String: String])
            #expect(headers["content-type"] == "application/json")
            #expect((headers["x-trace"], headers["holdfast-epoch"], headers["x-empty"]) == ("7", "3", ""))
        }
        #expect(try region.probes().count == 1)
        #expect(try region.sequences().count == 1)
        await controller.close()
    }

    private func sink(_ path: String) throws -> HTTPSink {
        HTTPSink(url: try #require(URL(string: "\(region.address)/\(path)")))
    }

    private func firstBatch() async throws -> ReplayBatch {
        var batches = controller.batches(for: "eu").makeAsyncIterator()
        return try #require(try await batches.next())
    }

    private func failure(of batch: ReplayBatch, to address: String) async throws -> RegionUnavailable {
        let sink = HTTPSink(url: try #require(URL(string: address)))
        let thrown = await #expect(throws: RegionUnavailable.self) { try await sink.send(batch) }
        return try #require(thrown)
    }
}
