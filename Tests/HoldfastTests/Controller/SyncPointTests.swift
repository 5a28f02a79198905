import Holdfast
import HoldfastTesting
import ReplayStore
import Synchronization
import TestSupport
import Testing

@Suite("A sync point", .throttled) struct SyncPointTests {
    @Test("a sync point is passed as soon as all entries before it have left, and not earlier")
    func passes() async throws {
        let deployment = try await Deployment()
        let controller = deployment.controller
        try await controller.append((1...10).map { write($0) }, to: "eu-west-1")
        let point = try await controller.syncPoint(for: "eu-west-1")
        #expect(SyncPoint(point.description) == point)
        try await controller.append((11...20).map { write($0) }, to: "eu-west-1")
        let isPassed = Atomic(false)
        async let waiting: Void = {
            try await controller.wait(for: point)
            isPassed.store(true, ordering: .relaxed)
        }()
        try await controller.acknowledge("eu-west-1", through: 9)
        let early = await code { try await controller.wait(for: point, atMost: 0) }
        #expect(early == .replayPending)
        let isEarly = isPassed.load(ordering: .relaxed)
        #expect(!isEarly)
        try await controller.acknowledge("eu-west-1", through: 10)
        try await waiting
        #expect(try await controller.pendingCount(for: "eu-west-1") == 10)
    }

    @Test("a sync point of another store or of a removed queue is refused, and other texts are not parsed")
    func stale() async throws {
        let deployment = try await Deployment()
        let controller = deployment.controller
        let other = try await Deployment()
        let point = try await other.controller.syncPoint(for: "eu-west-1")
        let foreign = await code { try await controller.wait(for: point) }
        #expect(foreign == .staleToken)
        let own = try await controller.syncPoint(for: "eu-west-1")
        let all = controller.configuration
        var fewer = all
        fewer.regions.removeAll { $0 == "eu-west-1" }
        try await controller.configure(fewer)
        try await controller.configure(all)
        let gone = await code { try await controller.wait(for: own) }
        #expect(gone == .staleToken)
        for text in ["", ":::", "\(own)x:", own.description.uppercased(), "1:2:3:4"] { #expect(SyncPoint(text) == nil) }
    }

    @Test("a wait for a sync point ends after the given time, or when its task is cancelled")
    func waitEnds() async throws {
        let deployment = try await Deployment()
        let controller = deployment.controller
        try await controller.append([write(1)], to: "eu-west-1")
        let point = try await controller.syncPoint(for: "eu-west-1")
        let timed = Task { await code { try await controller.wait(for: point, atMost: 1000) } }
        try await until { deployment.time.sleepers == 1 }
        deployment.time.advance(milliseconds: 1000)
        #expect(await timed.value == .replayPending)
        let cancelled = Task { await code { try await controller.wait(for: point) } }
        cancelled.cancel()
        #expect(await cancelled.value == .cancelled)
    }
}
