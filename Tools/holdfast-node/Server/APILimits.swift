#if Server
import HoldfastServerAPI
import NIOCore

/// The limits of the HTTP server.
struct APILimits: Sendable {
    /// The maximum number of open connections.
    var connections = 768
    /// The maximum total size of the bodies of requests and responses in memory.
    var bodyBytes = 256 << 20
    /// A request is rejected if none of its bytes arrive for this long.
    var stallSeconds = 30
    /// A connection is closed if the client neither sends a request nor reads its response for this long.
    var idleSeconds = 120

    /// The maximum size of a request's target and header fields, and the maximum number of those fields.
    static let (headBytes, headFields) = (80 << 10, 1000)
    /// The timeout of a connection that exceeds ``connections``.
    static let excessTime = TimeAmount.seconds(5)

    static let largeHead = BadRequest(
        "The URL and the headers exceed the limit of \(headBytes) bytes or \(headFields) fields. Nothing was changed.",
        431,
        "tooLarge"
    )

    static let ambiguousHost = BadRequest("A request needs exactly one 'Host' header. Nothing was changed.")

    static let stopping = BadRequest(
        "The node has shut down before the whole request arrived. Nothing was changed. Send it again.",
        503,
        "cancelled"
    )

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

    var manyResponses: BadRequest {
        BadRequest(
            """
            The responses that clients have not read yet fill this node's limit of \(bodyBytes / 2) bytes. Nothing \
            was changed. Retry later, or raise --http-bodies.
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
#endif
