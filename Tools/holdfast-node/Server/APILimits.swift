#if Server
import Platform
import ServerAPI

/// The limits of the HTTP server.
struct APILimits: Sendable {
    /// The maximum number of open connections.
    var connections = 768
    /// The maximum total size of the request bodies in memory.
    var bodyBytes = 256 << 20
    /// A request is rejected if none of its bytes arrive for this long.
    var stallSeconds = 30

    static let largeBody = BadRequest(
        "The request body exceeds the limit of \(APIRequest.bodyBytesMax) bytes. Send fewer writes per request.",
        413,
        "tooLarge"
    )

    var manyConnections: BadRequest {
        BadRequest(
            """
            This node has reached its limit of \(connections) connections. Close some, use another replica, or \
            raise --http-connections.
            """,
            503,
            "overloaded"
        )
    }

    var manyBodies: BadRequest {
        BadRequest(
            """
            The bodies of all requests in progress exceed this node's limit of \(bodyBytes) bytes. Nothing was \
            changed. Retry later, send fewer writes per request, or raise --http-bodies.
            """,
            503,
            "overloaded"
        )
    }

    var stalled: BadRequest {
        BadRequest(
            """
            The request timed out, because no data arrived for \(stallSeconds) seconds. Nothing was changed. Send \
            it again, or raise --http-stall.
            """,
            408,
            "timeout"
        )
    }
}

/// Tracks the total size of the request bodies in memory, and enforces its limit.
final class BodyMemory: Sendable {
    private let limits: APILimits
    private let used = Lock(0)

    init(_ limits: APILimits) { self.limits = limits }

    /// Reserves memory for a chunk of a body; throws ``BadRequest`` if that would exceed the limit.
    func take(_ count: Int) throws {
        let hasRoom = used.withLock { used in
            guard used + count <= limits.bodyBytes else { return false }
            used += count
            return true
        }
        guard hasRoom else { throw limits.manyBodies }
    }

    /// Releases the memory that was reserved for a body.
    func free(_ count: Int) { used.withLock { $0 -= count } }
}
#endif
