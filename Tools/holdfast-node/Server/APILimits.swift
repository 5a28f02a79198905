#if Server
import NIOCore
import Platform
import ServerAPI
import Zstd

/// The limits of the HTTP server.
struct APILimits: Sendable {
    /// The maximum number of open connections.
    var connections = 768
    /// The maximum total size of the request bodies in memory.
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
    func take(_ count: Int) throws(BadRequest) {
        let hasRoom = used.withLock { used in
            guard used + count <= limits.bodyBytes else { return false }
            used += count
            return true
        }
        guard hasRoom else { throw limits.manyBodies }
    }

    /// Releases the memory that was reserved for a body.
    func free(_ count: Int) { used.withLock { $0 -= count } }

    /// Decodes a body from zstd, and runs `handler`; the decoded size counts towards the limits too.
    func decompressing(_ request: APIRequest, for handler: APIServer.Handler) async -> APIResponse {
        var request = request
        do throws(BadRequest) {
            request.body = try decompress(request.body)
            try take(request.body.count)
        } catch {
            return error.response
        }
        defer { free(request.body.count) }
        return await handler(request)
    }

    private func decompress(_ body: [UInt8]) throws(BadRequest) -> [UInt8] {
        let room = limits.bodyBytes - used.withLock { $0 }
        do throws(ContentCoding.Fault) {
            return try ContentCoding.decode(body, bytesMax: min(room, APIRequest.bodyBytesMax))
        } catch {
            switch error {
            case .tooLarge: throw room < APIRequest.bodyBytesMax ? limits.manyBodies : APILimits.largeBody
            case .malformed(let reason): throw BadRequest("The body is not valid zstd: \(reason). Nothing was changed.")
            }
        }
    }
}
#endif
