import Holdfast
import HoldfastTesting
import TestSupport
import Testing

/// `ReferenceTests` compares the marked lines with the doc comments.
@Suite("The examples in the doc comments of the library", .throttled) struct CommentExampleTests {
    /// Stands in for the reader's transport and clients.
    private actor Outside {
        private(set) var keys: [String] = []
        private(set) var primary: RegionID?
        private var failures: Int

        init(failures: Int = 0) { self.failures = failures }

        func send(_ entries: QueueEntries) throws {
            guard failures == 0 else {
                failures -= 1
                throw RegionUnavailable("The region is down.")
            }
            keys += entries.map(\.write.keyText)
        }

        func redirect(to region: RegionID, epoch: UInt64) { primary = region }
    }

    private func withController(_ body: (RegionFailoverController, _ path: String) async throws -> Void) async throws {
        let directory = try TemporaryDirectory()
        defer { withExtendedLifetime(directory) {} }
        let path = directory.appending("store")
        let configuration = FailoverConfiguration(local: "us", regions: ["us", "eu", "ap"])
        let controller = try await RegionFailoverController.create(at: path, configuration: configuration)
        try await body(controller, path)
        await controller.close()
    }

    @Test("openOrCreate creates a store whose primary is the local region") func openOrCreate() async throws {
        let temporary = try TemporaryDirectory()
        defer { withExtendedLifetime(temporary) {} }
        let directory = temporary.path
        // begin example
        let controller = try await RegionFailoverController.openOrCreate(
            at: directory + "/store",
            configuration: FailoverConfiguration(local: "us", regions: ["us", "eu", "ap"])
        )
        // end example
        #expect(controller.actingPrimary == "us")
        await controller.close()
    }

    @Test("each call of append with a key queues one write") func appendKey() async throws {
        try await withController { controller, _ in
            // begin example
            try await controller.append(key: "user:7", value: "blue", to: "eu")

            // If the queue is full, this call waits up to a second for space.
            try await controller.append(key: "user:8", value: "red", to: "eu", waitMilliseconds: 1000)
            // end example
            #expect(try await controller.pendingCount(for: "eu") == 2)
        }
    }

    @Test("append with new writes queues them for both regions") func appendNew() async throws {
        try await withController { controller, _ in
            // begin example
            // Both regions get both writes, or nothing is queued.
            let writes: [NewWrite] = [.put("user:7", "blue"), .delete("user:8")]
            try await controller.append(new: writes, to: ["eu", "ap"])
            // end example
            #expect(try await controller.pendingCount(for: "eu") == 2)
            #expect(try await controller.pendingCount(for: "ap") == 2)
        }
    }

    @Test("append with an identity queues a repeated write once") func appendIdentity() async throws {
        try await withController { controller, _ in
            // begin example
            // Take the sequence number from your own log, so that a retry has the same identity.
            let write = OutstandingWrite(origin: "us", incarnation: 1, sequence: 42, key: "user:7", value: "blue")
            try await controller.append([write], to: "eu")
            try await controller.append([write], to: "eu")  // This queues nothing.
            // end example
            #expect(try await controller.pendingCount(for: "eu") == 1)
        }
    }

    @Test("the loop over the batches empties the queue") func batches() async throws {
        let outside = Outside()
        let send: @Sendable (QueueEntries) async throws -> Void = { try await outside.send($0) }
        try await withController { controller, _ in
            try await controller.append(key: "user:7", value: "blue", to: "eu")
            // begin example
            for try await batch in controller.batches(for: "eu") {
                try await send(batch.entries)
                try await batch.acknowledge()
            }
            // end example
            #expect(try await controller.pendingCount(for: "eu") == 0)
        }
        #expect(await outside.keys == ["user:7"])
    }

    @Test("a batch that is not acknowledged is sent again") func acknowledge() async throws {
        let outside = Outside(failures: 2)
        let send: @Sendable (QueueEntries) async throws -> Void = { try await outside.send($0) }
        try await withController { controller, _ in
            try await controller.append(key: "user:7", value: "blue", to: "eu")
            // begin example
            for try await batch in controller.batches(for: "eu") {
                do {
                    try await send(batch.entries)
                    try await batch.acknowledge()
                } catch _ where batch.attempt < 3 {
                    try await Task.sleep(for: .milliseconds(100))  // The next batch repeats these entries.
                }
            }
            // end example
            #expect(try await controller.pendingCount(for: "eu") == 0)
        }
        #expect(await outside.keys == ["user:7"])
    }

    @Test("a replay service delivers a write, and shuts down") func replay() async throws {
        let outside = Outside()
        let send: @Sendable (QueueEntries) async throws -> Void = { try await outside.send($0) }
        try await withController { controller, _ in
            // begin example
            let service = ReplayService(controller, sinks: ["eu": { batch in try await send(batch.entries) }])
            let running = Task { try await service.run() }

            try await controller.append(key: "user:7", value: "blue", to: "eu")
            try await controller.wait(for: controller.syncPoint(for: "eu"))  // The write has left the queue.

            service.shutDown()
            try await running.value
            // end example
        }
        #expect(await outside.keys == ["user:7"])
    }

    @Test("cancelling the failure detector closes the controller") func detector() async throws {
        try await withController { controller, _ in
            // begin example
            let detector = Task { try await controller.run() }
            try await controller.heartbeat("eu")  // Repeat this whenever you hear from the region.

            // At shutdown:
            detector.cancel()
            try await detector.value
            // end example
            let error = await #expect(throws: HoldfastError.self) { try await controller.pendingCount(for: "eu") }
            #expect(error?.code == .closed)
        }
    }

    @Test("a failover promotes another region") func failover() async throws {
        let clients = Outside()
        func isUnreachable(_ region: RegionID) async -> Bool { true }
        try await withController { controller, _ in
            // begin example
            let epoch = controller.epoch
            if await isUnreachable("us") {
                // This throws staleEpoch if the primary has changed during the check.
                let promotion = try await controller.demoteAndPromote("us", ifEpoch: epoch)
                await clients.redirect(to: promotion.promoted, epoch: promotion.epoch)
            }
            // end example
            #expect(controller.epoch == 2)
        }
        #expect(await clients.primary == "eu")
    }

    @Test("a switchover promotes the named region") func switchover() async throws {
        let clients = Outside()
        try await withController { controller, _ in
            try await controller.heartbeat("us")
            try await controller.heartbeat("eu")
            // begin example
            // Before planned maintenance of the primary, move its role to eu.
            let promotion = try await controller.switchover(to: "eu", ifEpoch: controller.epoch)
            await clients.redirect(to: promotion.promoted, epoch: promotion.epoch)
            // end example
        }
        #expect(await clients.primary == "eu")
    }

    @Test("a ledger applies a put and a deletion") func ledger() async throws {
        let directory = try TemporaryDirectory()
        defer { withExtendedLifetime(directory) {} }
        let ledger = try await AppliedLedger.create(at: directory.appending("ledger"))
        let writes = [
            OutstandingWrite(origin: "us", incarnation: 1, sequence: 1, key: "user:7", value: "blue"),
            OutstandingWrite(origin: "us", incarnation: 1, sequence: 2, key: "user:8", value: "red"),
            OutstandingWrite(origin: "us", incarnation: 1, sequence: 3, key: "user:8", value: "", kind: .delete),
        ]
        // begin example
        try await ledger.apply(writes) { (new, state) throws(HoldfastError) in
            for write in new {
                switch write.kind {
                case .put: try state.set(write.value, for: write.key)
                case .delete: try state.remove(write.key)
                }
            }
        }
        // end example
        let values = try await ledger.read { (state) throws(HoldfastError) -> [String?] in
            [try state.value(for: "user:7"), try state.value(for: "user:8")]
        }
        #expect(values == ["blue", nil])
        await ledger.close()
    }

    @Test("the oracle finds no violation") func oracle() async throws {
        try await withController { controller, path in
            // begin example
            var oracle = ConservationOracle(seed: 1, regions: ["eu"])
            let call = oracle.issue(100, to: ["eu"])
            oracle.appended(call, try await controller.append(call.writes, to: call.regions))
            for try await batch in controller.batches(for: "eu", entriesMax: 10) {
                oracle.received(batch)
                oracle.acknowledged(try await batch.acknowledge(), batch)
            }
            await controller.close()
            let violations = try oracle.violations(storeAt: path)
            // end example
            #expect(violations.isEmpty)
        }
    }
}
