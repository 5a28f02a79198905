#if Server
import Foundation
import HTTPTransport
import HoldfastPlatform
import HoldfastServerAPI
import NIOCore
import NIOHTTP1
import NIOPosix
import NIOSSL

/// An HTTP client for `GET` requests to other nodes and to etcd.
struct ReplicaClient: Sendable {
    /// The reason why no complete response was received.
    struct Failure: Error, CustomStringConvertible {
        var description: String
    }

    private typealias Connection = NIOAsyncChannel<HTTPClientResponsePart, HTTPClientRequestPart>

    private static let connectTimeout = TimeAmount.seconds(10)
    /// The read timeout between two parts of a response.
    private static let silenceTimeout = TimeAmount.seconds(60)

    /// The event loop of the connections.
    let loop: any EventLoop
    /// Returns the current TLS settings.
    let tls: @Sendable () throws -> NIOSSLContext
    /// Returns the current token; nil to send none.
    let token: @Sendable () -> String?
    /// Whether the user has named an authority, and so expects that the token is never sent without TLS.
    var hasAuthority = false

    /// Whether a request must use TLS.
    var needsTLS: Bool { hasAuthority && token() != nil }

    /// Returns the status code and the complete body of the response.
    func read(_ url: URL, atMost milliseconds: Int64) async throws(Failure) -> (status: Int, body: [UInt8]) {
        let response = await withTimeout(milliseconds: milliseconds) {
            () -> Result<(status: Int, body: [UInt8]), Failure>? in
            var body: [UInt8] = []
            do throws(Failure) {
                // The lookup times out first, so that the error names it.
                let status = try await get(url, lookupMilliseconds: milliseconds * 2 / 3) {
                    body += $0.readableBytesView
                }
                return .success((status, body))
            } catch {
                return .failure(error)
            }
        }
        guard let response else { throw Failure(description: "no response within \(milliseconds / 1000) seconds") }
        return try response.get()
    }

    /// Streams the response body to `onChunk`, and returns the status code.
    func get(_ url: URL, lookupMilliseconds: Int64 = 10_000, _ onChunk: (ByteBuffer) throws -> Void)
        async throws(Failure) -> Int
    {
        guard !needsTLS || url.scheme?.lowercased() == "https" else {
            throw Failure(description: HTTPClientTLS.plainTokenFault)
        }
        do {
            // `onChunk` may block while it writes the body to a file, so run on the global executor instead of the
            // caller's event loop.
            return try await withTaskExecutorPreference(globalConcurrentExecutor) {
                try await connect(url, lookupMilliseconds).executeThenClose { inbound, outbound in
                    let request: [HTTPClientRequestPart] = [.head(head(url)), .end(nil)]
                    // Ignore an error in sending the request, because reading the response below then fails with the
                    // cause.
                    try? await outbound.write(contentsOf: request)
                    var status = 0
                    for try await part in inbound {
                        switch part {
                        case .head(let head): status = Int(head.status.code)
                        case .body(let part): try onChunk(part)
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
        if let token = token() { headers.add(name: "Authorization", value: "Bearer \(token)") }
        return HTTPRequestHead(
            version: .http1_1,
            method: .GET,
            uri: (parts?.percentEncodedPath ?? "/") + query,
            headers: headers
        )
    }

    private func connect(_ url: URL, _ lookupMilliseconds: Int64) async throws -> Connection {
        let host = ListenAddress.host(of: url)
        let context = url.scheme?.lowercased() == "https" ? try tls() : nil
        // SNI does not allow an IP address. The certificate is still verified against that address.
        let name = (try? SocketAddress(ipAddress: host, port: 0)) == nil ? host : nil
        return try await ClientBootstrap(group: loop)
            .resolver(KnownAddresses(all: try await Self.addresses(of: host, within: lookupMilliseconds), loop: loop))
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

    private static func addresses(of host: String, within milliseconds: Int64) async throws(Failure) -> [String] {
        do throws(HostLookup.Failure) {
            return try await HostLookup.addresses(of: host, within: milliseconds)
        } catch {
            throw Failure(description: "the host name '\(host)' cannot be resolved: \(error)")
        }
    }

    /// Gives SwiftNIO the addresses of a name that has been resolved, from which it picks one that works.
    private struct KnownAddresses: Resolver, Sendable {
        let all: [String]
        let loop: any EventLoop

        func initiateAQuery(host: String, port: Int) -> EventLoopFuture<[SocketAddress]> { addresses(.inet, port) }
        func initiateAAAAQuery(host: String, port: Int) -> EventLoopFuture<[SocketAddress]> { addresses(.inet6, port) }
        func cancelQueries() {}

        private func addresses(_ family: NIOBSDSocket.ProtocolFamily, _ port: Int) -> EventLoopFuture<[SocketAddress]> {
            let addresses = all.compactMap { try? SocketAddress(ipAddress: $0, port: port) }
            return loop.makeSucceededFuture(addresses.filter { $0.protocol == family })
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

extension ReplicaClient {
    /// Creates a client for the API of other nodes; `token` is sent if the credentials have none.
    init(credentials: Credentials, token: String? = nil, on loop: any EventLoop) {
        self.init(loop: loop, tls: { try credentials.clientContext() }, token: { credentials.tokens?.own ?? token })
        hasAuthority = credentials.hasAuthority
    }
}

extension ListenAddress {
    /// The host of a URL, without the brackets of an IPv6 address.
    static func host(of url: URL) -> String {
        (url.host() ?? "").trimmingCharacters(in: CharacterSet(charactersIn: "[]"))
    }
}
#endif
