#if Server
import Foundation
import NIOCore
import NIOHTTP1
import NIOPosix
import NIOSSL
import Platform
import ServerAPI

/// An HTTP client for `GET` requests to other nodes.
struct ReplicaClient: Sendable {
    /// The reason why no complete response was received.
    struct Failure: Error, CustomStringConvertible {
        var description: String
    }

    private typealias Connection = NIOAsyncChannel<HTTPClientResponsePart, HTTPClientRequestPart>

    private static let connectTimeout = TimeAmount.seconds(10)
    /// The read timeout between two parts of a response.
    private static let silenceTimeout = TimeAmount.seconds(60)

    let credentials: Credentials
    /// The token to send if the credentials have none.
    var token: String?

    /// Returns the status code and the complete body of the response.
    func read(_ url: URL, atMost milliseconds: Int64) async throws(Failure) -> (status: Int, body: [UInt8]) {
        let response = await within(milliseconds) { () -> Result<(status: Int, body: [UInt8]), Failure>? in
            var body: [UInt8] = []
            do throws(Failure) {
                let status = try await get(url) { body += $0.readableBytesView }
                return .success((status, body))
            } catch {
                return .failure(error)
            }
        }
        guard let response else { throw Failure(description: "no response within \(milliseconds / 1000) seconds") }
        return try response.get()
    }

    /// Streams the response body to `take`, and returns the status code.
    func get(_ url: URL, _ take: (ByteBuffer) throws -> Void) async throws(Failure) -> Int {
        do {
            // `take` may block while it writes the body to a file, so run on the global executor instead of the
            // caller's event loop.
            return try await withTaskExecutorPreference(globalConcurrentExecutor) {
                try await connect(url).executeThenClose { inbound, outbound in
                    let request: [HTTPClientRequestPart] = [.head(head(url)), .end(nil)]
                    // Ignore an error in sending the request, because reading the response below then fails with the
                    // cause.
                    try? await outbound.write(contentsOf: request)
                    var status = 0
                    for try await part in inbound {
                        switch part {
                        case .head(let head): status = Int(head.status.code)
                        case .body(let part): try take(part)
                        case .end: return status
                        }
                    }
                    throw Failure(description: "the connection was closed before the response was complete")
                }
            }
        } catch {
            throw Self.failure(error)
        }
    }

    private func head(_ url: URL) -> HTTPRequestHead {
        let parts = URLComponents(url: url, resolvingAgainstBaseURL: true)
        let query = (parts?.percentEncodedQuery).map { "?\($0)" } ?? ""
        let host = ListenAddress.host(of: url)
        let name = host.contains(":") ? "[\(host)]" : host
        var headers: HTTPHeaders = ["Host": name + (url.port.map { ":\($0)" } ?? ""), "Connection": "close"]
        if let token = credentials.tokens?.own ?? token { headers.add(name: "Authorization", value: "Bearer \(token)") }
        return HTTPRequestHead(
            version: .http1_1,
            method: .GET,
            uri: (parts?.percentEncodedPath ?? "/") + query,
            headers: headers
        )
    }

    private func connect(_ url: URL) async throws -> Connection {
        let host = ListenAddress.host(of: url)
        let context = url.scheme?.lowercased() == "https" ? try credentials.client() : nil
        // SNI does not allow an IP address. The certificate is still verified against that address.
        let name = (try? SocketAddress(ipAddress: host, port: 0)) == nil ? host : nil
        return try await ClientBootstrap(group: MultiThreadedEventLoopGroup.singleton)
            .connectTimeout(Self.connectTimeout)
            .connect(host: host, port: url.port ?? (context == nil ? 80 : 443)) { channel in
                channel.eventLoop.makeCompletedFuture {
                    let pipeline = channel.pipeline.syncOperations
                    try pipeline.addHandler(IdleStateHandler(readTimeout: Self.silenceTimeout))
                    if let context {
                        try pipeline.addHandler(NIOSSLClientHandler(context: context, serverHostname: name))
                    }
                    try pipeline.addHTTPClientHandlers()
                    try pipeline.addHandler(SilenceHandler())
                    return try Connection(wrappingChannelSynchronously: channel)
                }
            }
    }

    /// Closes the connection when the read timeout expires.
    private final class SilenceHandler: ChannelInboundHandler {
        typealias InboundIn = HTTPClientResponsePart

        func userInboundEventTriggered(context: ChannelHandlerContext, event: Any) {
            guard event is IdleStateHandler.IdleStateEvent else { return context.fireUserInboundEventTriggered(event) }
            context.fireErrorCaught(Failure(description: "no data for a minute"))
            context.close(promise: nil)
        }
    }

    // MARK: Errors

    /// Explanations for common TLS and HTTP errors, keyed by a fragment of the error's text.
    private static let meanings = [
        (
            "CERTIFICATE_VERIFY_FAILED",
            "its certificate is not signed by the authority of --http-authority, or has expired"
        ),
        ("failedToValidateHostname", "its certificate is not valid for this host name"),
        ("CERTIFICATE_REQUIRED", "it requires a client certificate: pass --http-certificate and --http-key"),
        ("WRONG_VERSION_NUMBER", "it does not use TLS: use http:// instead of https://"),
        ("HTTPParserError", "its response is not HTTP: it may need https:// instead of http://"),
    ]

    private static func failure(_ error: any Error) -> Failure {
        switch error {
        case let error as Failure: return error
        case let error as Credentials.Fault: return Failure(description: "\(error)")
        case let error as NIOConnectionError:
            guard let first = error.connectionErrors.first?.error else {
                return Failure(description: "the host name '\(error.host)' cannot be resolved")
            }
            return failure(first)
        case let error as IOError: return Failure(description: errorText(error.errnoCode))
        case ChannelError.connectTimeout: return Failure(description: "no connection within 10 seconds")
        default:
            let text = String(reflecting: error) + "\(error)"
            return Failure(description: meanings.first { text.contains($0.0) }?.1 ?? "\(error)")
        }
    }
}

extension ListenAddress {
    /// The host of a URL, without the brackets of an IPv6 address.
    static func host(of url: URL) -> String {
        (url.host() ?? "").trimmingCharacters(in: CharacterSet(charactersIn: "[]"))
    }
}
#endif
