import Foundation
import Holdfast
import HoldfastHTTP
import HoldfastTesting
import TestSupport
import Testing

@Suite("Receipts of a region", .timeout(minutes: 10), .throttled, .needsPython) struct ReceiptTests {
    private static let receipt = #"{"Holdfast-Applied":"RECEIPT"}"#

    private let directory: TemporaryDirectory
    private let region: LoopbackRegion
    private let controller: RegionFailoverController
    private let sink: HTTPSink

    init() async throws {
        directory = try TemporaryDirectory()
        region = try LoopbackRegion(directory.appending("region"))
        controller = try await RegionFailoverController.create(
            at: directory.appending("store"),
            configuration: FailoverConfiguration(local: "us", regions: ["us", "eu"]),
            options: .testing(logger: .silent)
        )
        sink = HTTPSink(url: try #require(URL(string: region.address + "/scripted")))
        try await controller.append(key: "k", value: "v", to: "eu")
    }

    /// Sends the head of the queue without acknowledging it, and returns the error.
    private func failure(
        _ response: String,
        to other: HTTPSink? = nil,
        _ change: (inout ReplayBatch) -> Void = { _ in }
    ) async throws -> (any Error)? {
        try region.respond(response)
        var batches = controller.batches(for: "eu").makeAsyncIterator()
        var batch = try #require(try await batches.next())
        change(&batch)
        do { try await (other ?? sink).send(batch) } catch { return error }
        return nil
    }

    private func replaying(_ body: () async throws -> Void) async throws {
        let service = ReplayService(controller, sinks: ["eu": sink])
        let running = Task { try await service.run() }
        defer { running.cancel() }
        try await body()
        service.shutDown()
        try await running.value
    }

    private func record() async throws -> DeliveryRecord {
        try await LocalQueues(controller).read { (view) throws(HoldfastError) in try view.deliveries(to: "eu") }
    }

    private func isMarked() async -> Bool { await controller.health().regions.contains(where: \.needsResync) }

    @Test("a web page, a 207 and a receipt for another batch are no delivery") func falseSuccesses() async throws {
        #expect(try await failure(#"{"Content-Type":"text/html","text":"\n <h1>Back soon</h1>"}"#) is RegionUnavailable)
        #expect((try? await sink.probe()) == nil)
        #expect(try await failure(#"{"status":207}"#) is BatchRejected)
        #expect(try await failure(#"{"Holdfast-Applied":"eu/2"}"#) is RegionUnavailable)
        // Many frameworks give this type to any text.
        #expect(try await failure(#"{"Content-Type":"text/html","text":"OK"}"#) == nil)
        #expect(try await failure("{}") { $0.receipts = .required } is RegionUnavailable)
        #expect(try await failure(Self.receipt) { $0.receipts = .required } == nil)
        await controller.close()
    }

    /// Queues a write, lets a new service send it to `path`, and returns whether the response has counted.
    private func isDelivered(by response: String, at path: String = "/scripted") async throws -> Bool {
        try region.respond(response)
        try await controller.append(key: "k", value: "v", to: "eu")
        let url = try #require(URL(string: region.address + path))
        let service = ReplayService(controller, sinks: ["eu": HTTPSink(url: url)])
        let running = Task { try await service.run() }
        defer { running.cancel() }
        try await until {
            try await controller.pendingCount(for: "eu") == 0 || service.status(of: "eu")?.lastError != nil
        }
        service.shutDown()
        try await running.value
        return try await controller.pendingCount(for: "eu") == 0
    }

    private func set(_ receipts: ReplaySettings.Receipts) async throws {
        var settings = ReplaySettings()
        settings.receipts = receipts
        try await controller.setReplaySettings(settings, for: "eu")
    }

    @Test("a region owes receipts from its first one on, at any URL, until the setting changes") func owed()
        async throws
    {
        #expect(try await isDelivered(by: "{}"))
        #expect(try await isDelivered(by: Self.receipt))
        #expect(try await !isDelivered(by: "{}"))
        // A program stores its settings at each start.
        try await set(.auto)
        #expect(try await !isDelivered(by: "{}", at: "/200"))
        try await set(.required)
        try await set(.auto)
        #expect(try await isDelivered(by: "{}"))
        await controller.close()
    }

    @Test("a closure owes no receipts, and neither starts nor ends the demand for them") func closure() async throws {
        for owesReceipts in [false, true] {
            try await controller.append(key: "k", value: "v", to: "eu")
            let service = ReplayService(controller, sinks: ["eu": { _ in }])
            let running = Task { try await service.run() }
            try await until { try await controller.pendingCount(for: "eu") == 0 }
            service.shutDown()
            try await running.value
            #expect(try await isDelivered(by: "{}") == !owesReceipts)
            #expect(try await isDelivered(by: Self.receipt))
        }
        await controller.close()
    }

    @Test("a receipt whose probation has begun under command version 12 is owed, and that version can still end it")
    func probation() async throws {
        let report = DeliveryReport(
            confirmed: WriteIdentity(origin: "us", incarnation: 1, sequence: 1),
            resyncs: 0,
            address: 7,
            heldBackAt: nil
        )
        var (record, unconfirmed) = (DeliveryRecord(), report)
        unconfirmed.confirmed = nil
        record.add(report, keepsReceipts: false, now: controller.now)
        record.add(unconfirmed, keepsReceipts: true, now: controller.now)
        #expect(try await failure("{}") { $0.deliveries = record } is RegionUnavailable)
        record.add(unconfirmed, keepsReceipts: false, now: controller.now)
        #expect(record.receipts == nil)
        await controller.close()
    }

    @Test("with receipts off, a web page is a delivery and a heartbeat, but a 207 or a broken response is not")
    func off() async throws {
        let page = #"{"Content-Type":"text/html","text":"<p>Thank you</p>"}"#
        #expect(try await !isDelivered(by: page))
        try await set(.off)
        #expect(try await !isDelivered(by: #"{"status":207}"#))
        #expect(try await !isDelivered(by: page, at: "/broken"))
        #expect(try await isDelivered(by: page))
        // The queue is empty, so only a probe can get a response.
        try await controller.configure(
            FailoverConfiguration(local: "us", regions: ["us", "eu"], suspectAfterMilliseconds: 400)
        )
        let heartbeats = LocalQueues(controller).heartbeats
        let known = heartbeats.version(of: "eu")
        try await replaying { try await until { heartbeats.version(of: "eu") != known } }
        await controller.close()
    }

    @Test("a probe that is denied or redirected reports the delay in Retry-After", arguments: [302, 401])
    func deniedProbe(status: Int) async throws {
        try region.respond(#"{"status":\#(status),"Retry-After":"60"}"#)
        let error = await #expect(throws: RegionUnavailable.self) { try await sink.probe() }
        #expect(error?.retryAfterMilliseconds == 60_000)
        await controller.close()
    }

    @Test("a probe finds a restored region, and a resync forgets what it had confirmed") func restored() async throws {
        try region.respond(Self.receipt)
        try await replaying {
            try await until { try await controller.pendingCount(for: "eu") == 0 }
            #expect(await !isMarked())
            try region.respond(#"{"Holdfast-Applied":"RECEIPT","Holdfast-Missing":"CONFIRMED"}"#)
            try await until { await isMarked() }
            try await controller.clearResync("eu")
            #expect(try await record().confirmed == nil)
        }
        // This response to a probe from before the resync arrives late.
        try await LocalQueues(controller).commit(.recordMissingWrite("eu", resyncs: 0))
        #expect(await !isMarked())
        await controller.close()
    }

    @Test(
        "a receiver's later epoch shows a lost store, if leases are configured and receipts count",
        arguments: [(true, ReplaySettings.Receipts.auto), (true, .off), (false, .auto)]
    )
    func laterEpoch(hasLeases: Bool, receipts: ReplaySettings.Receipts) async throws {
        try await set(receipts)
        try await LocalQueues(controller).commit(.setLease(hasLeases ? 1000 : nil))
        try region.respond(#"{"Holdfast-Applied":"RECEIPT","Holdfast-Epoch":"5"}"#)
        try await replaying {
            try await until { try await controller.pendingCount(for: "eu") == 0 }
            // An epoch that appears while the replay runs is that of another sender.
            try region.respond(#"{"Holdfast-Applied":"RECEIPT","Holdfast-Epoch":"9"}"#)
            try await controller.append(key: "k", value: "v", to: "eu")
            try await until { try await controller.pendingCount(for: "eu") == 0 }
        }
        let isNoticed = hasLeases && receipts == .auto
        #expect(await isMarked() == isNoticed && controller.epoch == (isNoticed ? 6 : 1))
        await controller.close()
    }

    @Test("an error masks the credentials that a response repeats, and its summary quotes nothing") func secrets()
        async throws
    {
        let url = try #require(URL(string: region.address + "/scripted?signature=abc%2Bdefgh"))
        let sink = HTTPSink(url: url, headers: ["Authorization": "Bearer 0123456789abcdef"])
        for status in [401, 422, 503] {
            let response = #"{"status":\#(status),"text":"card 4111, REQUEST, 0123456789abcdef, abc+defgh"}"#
            let failure = SendFailure(try #require(try await failure(response, to: sink)))
            #expect(failure.text.contains("card 4111, /scripted?signature=*** ***, ***, ***"))
            #expect(failure.summary.contains("answered \(status)") && !failure.summary.contains("card"))
        }
        await controller.close()
    }
}
