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

    @Test("a URL must give receipts once it has done so for ten minutes without exception") func probation()
        async throws
    {
        try region.respond(Self.receipt)
        try await replaying { try await until { try await controller.pendingCount(for: "eu") == 0 } }
        try await controller.append(key: "k", value: "v", to: "eu")
        let first = try await record()
        let (address, since) = try #require(first.receipts.map { ($0.address, $0.since) })
        func after(_ responses: [(minutes: Int64, hasReceipt: Bool)], of address: UInt64) -> DeliveryRecord {
            responses.reduce(into: first) { record, response in
                let write = response.hasReceipt ? first.confirmed : nil
                let report = DeliveryReport(confirmed: write, resyncs: 0, address: address, heldBackAt: nil)
                record.add(report, now: since.advanced(by: response.minutes * 60_000))
            }
        }
        let demanding = after([(10, true)], of: address)
        #expect(try await failure("{}") { $0.deliveries = demanding } is RegionUnavailable)
        #expect(try await failure("{}") { ($0.deliveries, $0.receipts) = (demanding, .off) } == nil)
        let lenient = [
            after([(9, true)], of: address), after([(5, false), (6, true), (11, true)], of: address),
            after([(1, true), (11, true)], of: address &+ 1),
        ]
        for record in lenient { #expect(try await failure("{}") { $0.deliveries = record } == nil) }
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
        var settings = ReplaySettings()
        settings.receipts = receipts
        try await controller.setReplaySettings(settings, for: "eu")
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
