#if Server
import Platform
import ServerAPI

/// The limits of the HTTP server.
struct APILimits: Sendable {
    /// The most connections.
    var connections = 768
    /// The most bytes of all bodies in memory.
    var bodyBytes = 256 << 20
    /// The time after which a request without new bytes is refused.
    var stallSeconds = 30

    static let largeBody = BadRequest(
        "A body has at most \(APIRequest.bodyBytesMax) bytes. Send fewer writes per call.",
        413,
        "tooLarge"
    )

    var manyConnections: BadRequest {
        BadRequest(
            "This replica has \(connections) connections, its limit. Close some, ask another replica, or raise "
                + "--http-connections.",
            503,
            "overloaded"
        )
    }

    var manyBodies: BadRequest {
        BadRequest(
            "All requests together have more than \(bodyBytes) bytes, the limit of this replica. Nothing was changed. "
                + "Repeat the request later, send fewer writes per call, or raise --http-bodies.",
            503,
            "overloaded"
        )
    }

    var stalled: BadRequest {
        BadRequest(
            "No byte of this request has arrived for \(stallSeconds) seconds, the limit. Nothing was changed. Send it "
                + "again, or raise --http-stall.",
            408,
            "timeout"
        )
    }
}

/// The size of all bodies in memory.
final class BodyMemory: Sendable {
    private let limits: APILimits
    private let used = Lock(0)

    init(_ limits: APILimits) { self.limits = limits }

    /// Adds a part of a body; throws ``BadRequest`` if there is no room for it.
    func take(_ count: Int) throws {
        let hasRoom = used.withLock { used in
            guard used + count <= limits.bodyBytes else { return false }
            used += count
            return true
        }
        guard hasRoom else { throw limits.manyBodies }
    }

    /// Frees the room of a body.
    func free(_ count: Int) { used.withLock { $0 -= count } }
}
#endif
