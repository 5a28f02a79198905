import Holdfast

/// A region behind a load balancer and a rate limiter, which sends no heartbeats of its own.
///
/// The errors are those that `HTTPSink` throws for each status.
final class FlakyBalancer: NegotiatingTarget, @unchecked Sendable {
    /// What a request gets while the region does not respond.
    enum Failure: CaseIterable {
        case badGateway, unavailable, unavailableWithDelay, droppedConnection, droppedPackets
    }

    /// The failures from which each request gets a random one; empty while the region responds.
    var failures: [Failure] = []
    /// The percentage of the region's responses that are 429.
    var limitedPercent = 0
    /// The value of `Retry-After`, in milliseconds, where a response has that header.
    var delay: Int64 = 0
    /// When the region last sent a response.
    private(set) var respondedAt: Int64 = 0

    func send(_ batch: ReplayBatch) async throws {
        guard let delay = try await probe(naming: nil).delayMilliseconds else { return }
        var refusal = RegionUnavailable("status 429", retryAfterMilliseconds: delay)
        refusal.isSignOfLife = true
        throw refusal
    }

    func send(_ batch: ReplayBatch, _ options: SendOptions) async throws -> ReceiverFeatures {
        try await send(batch)
        return ReceiverFeatures()
    }

    func probe() async throws { _ = try await probe(naming: nil) }

    func probe(naming confirmed: WriteIdentity?) async throws -> ProbeResponse {
        guard await pause(0...10) else { throw CancellationError() }
        switch failures.randomElement() {
        case nil:
            respondedAt = now
            return ProbeResponse(delayMilliseconds: Int.random(in: 0..<100) < limitedPercent ? delay : nil)
        case .badGateway: throw RegionUnavailable("status 502")
        case .unavailable: throw Self.unavailable(delay: nil)
        case .unavailableWithDelay: throw Self.unavailable(delay: delay)
        case .droppedConnection: throw RegionUnavailable("connection reset", isUnreachable: .random())
        case .droppedPackets:
            await pause(120_000)
            throw Network.noResponse
        }
    }

    private static func unavailable(delay: Int64?) -> RegionUnavailable {
        var refusal = RegionUnavailable("status 503", retryAfterMilliseconds: delay)
        refusal.mayBeLimit = true
        return refusal
    }
}
