#if Server
import Foundation
import NIOCore
import NIOHTTP1
import NIOPosix
import NIOSSL
import Platform
import ServerAPI

/// Reads from the HTTP API of replicas.
struct ReplicaClient: Sendable {
    /// Why there is no complete answer.
    struct Failure: Error, CustomStringConvertible {
        var description: String
    }

    private typealias Connection = NIOAsyncChannel<HTTPClientResponsePart, HTTPClientRequestPart>

    private static let connectTimeout = TimeAmount.seconds(10)
    /// How long a replica may take for the next part of its answer.
    private static let silenceTimeout = TimeAmount.seconds(60)

    let credentials: Credentials

    /// Returns the status and the body of a complete answer.
    func read(_ url: URL, atMost milliseconds: Int64) async throws(Failure) -> (status: Int, body: [UInt8]) {
        let answer = await within(milliseconds) { () -> Result<(status: Int, body: [UInt8]), Failure>? in
            var body: [UInt8] = []
            do throws(Failure) {
                let status = try await get(url) { body += $0.readableBytesView }
                return .success((status, body))
            } catch {
                return .failure(error)
            }
        }
        guard let answer else { throw Failure(description: "no answer within \(milliseconds / 1000) seconds") }
        return try answer.get()
    }

    /// Hands each part of an answer's body to `take`, and returns the status.
    func get(_ url: URL, _ take: (ByteBuffer) throws -> Void) async throws(Failure) -> Int {
        do {
            // Writing the parts to a file blocks, so leave the caller's event loop.
            return try await withTaskExecutorPreference(globalConcurrentExecutor) {
                try await connect(url).executeThenClose { inbound, outbound in
                    let request: [HTTPClientRequestPart] = [.head(head(url)), .end(nil)]
                    // If this fails, reading tells why.
                    try? await outbound.write(contentsOf: request)
                    var status = 0
                    for try await part in inbound {
                        switch part {
                        case .head(let head): status = Int(head.status.code)
                        case .body(let part): try take(part)
                        case .end: return status
                        }
                    }
                    throw Failure(description: "the connection was closed before the end of the answer")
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
        if let token = credentials.tokens?.own { headers.add(name: "Authorization", value: "Bearer \(token)") }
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
        // An address cannot be sent as the server's name; the certificate is compared with it all the same.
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

    /// Ends a connection on which nothing arrives.
    private final class SilenceHandler: ChannelInboundHandler {
        typealias InboundIn = HTTPClientResponsePart

        func userInboundEventTriggered(context: ChannelHandlerContext, event: Any) {
            guard event is IdleStateHandler.IdleStateEvent else { return context.fireUserInboundEventTriggered(event) }
            context.fireErrorCaught(Failure(description: "no data for a minute"))
            context.close(promise: nil)
        }
    }

    // MARK: Errors

    /// What the errors of TLS mean.
    private static let meanings = [
        (
            "CERTIFICATE_VERIFY_FAILED",
            "its certificate is not signed by the authority of --http-authority, or has expired"
        ),
        ("failedToValidateHostname", "its certificate does not name this host"),
        ("CERTIFICATE_REQUIRED", "it needs a certificate: give --http-certificate and --http-key"),
        ("WRONG_VERSION_NUMBER", "it has no TLS: use http:// instead of https://"),
        ("HTTPParserError", "it does not speak HTTP: it may need https:// instead of http://"),
    ]

    private static func failure(_ error: any Error) -> Failure {
        switch error {
        case let error as Failure: return error
        case let error as Credentials.Fault: return Failure(description: "\(error)")
        case let error as NIOConnectionError:
            guard let first = error.connectionErrors.first?.error else {
                return Failure(description: "the name '\(error.host)' is unknown")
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
