#if Server
import HTTPTransport
import HTTPTypes
import Hummingbird
import HummingbirdCore
import Logging
import NIOCore
import NIOPosix
import NIOSSL
import Platform
import ServerAPI

/// The HTTP server of the node's API, which buffers each request completely before handling it.
struct APIServer: Sendable {
    typealias Handler = @Sendable (APIRequest) async -> APIResponse

    /// The server closes a connection that has been idle for this long.
    private static let idleTimeout = TimeAmount.seconds(120)
    private static let via = HTTPField.Name(DeliveryPath.header)

    let address: ListenAddress
    /// The event loop of all connections.
    var loop: any EventLoop = MultiThreadedEventLoopGroup.singleton.next()
    var logger = Logger(label: "holdfast-node")
    var limits = APILimits()
    /// Returns the TLS context, with the current certificate, for a new connection; nil without TLS.
    var tls: @Sendable () -> NIOSSLContext? = { nil }
    /// Authenticates the client, and throws ``BadRequest`` if it is not authorised; runs before the body is read.
    var admit: @Sendable (inout APIRequest, HTTPRequest, any Channel) throws -> Void = { _, _, _ in }
    /// Whether a request is cheap enough to be handled on the event loop.
    var isShort: @Sendable (APIRequest) -> Bool = { _ in false }
    /// Called once the server accepts connections.
    var listens: @Sendable () -> Void = {}
    let handler: Handler

    /// Serves requests until the task is cancelled, and then closes all connections.
    func run() async throws {
        let (connections, bodies) = (Connections(limits), BodyMemory(limits))
        let http = HTTP1Channel(
            responder: { (request, writer: consuming ResponseWriter, channel) in
                try await answer(request, writer, channel, bodies)
            },
            configuration: .init(idleTimeout: Self.idleTimeout)
        )
        var quiet = logger
        // Suppress Hummingbird's messages below `critical`, because it logs a normal shutdown as an error.
        quiet.logLevel = .critical
        let server = Server(
            childChannelSetup: APIChannel(http: http, connections: connections, tls: tls),
            configuration: ServerConfiguration(
                address: .hostname(address.host, port: Int(address.port)),
                availableConnectionsDelegate: connections.gate(logger)
            ),
            onServerRunning: { [logger, listens] listener in
                try? await listener.pipeline.addHandler(AcceptErrors(logger), position: .first).get()
                listens()
            },
            eventLoopGroup: loop,
            logger: quiet
        )
        // The tasks of all connections inherit this executor, which runs them on the event loop, so that cheap requests
        // need no thread switch.
        let executor = HandedExecutor.forRequests { [loop] in loop.execute($0) }
        // Run the server in an unstructured task, which cancellation does not reach, and shut it down explicitly. NIO
        // traps if the server's task is cancelled while a new connection is waiting to be served.
        let serving = Task(executorPreference: executor) { try await server.run() }
        let result = await withTaskCancellationHandler {
            await serving.result
        } onCancel: {
            connections.close()
            Task { try? await server.shutdownGracefully() }
        }
        guard !Task.isCancelled else { return }
        try result.get()
        throw ServerEnded(address: address)
    }

    @concurrent private func answer(
        _ request: Request,
        _ writer: consuming ResponseWriter,
        _ channel: any Channel,
        _ bodies: BodyMemory
    ) async throws {
        var call = APIRequest(
            request.method.rawValue,
            request.head.path ?? "",
            from: channel.remoteAddress?.ipAddress ?? "an unknown address"
        )
        call.via = Self.via.flatMap { request.headers[$0] }.map(DeliveryPath.init(header:))
        defer { bodies.free(call.body.count) }
        var response: Response
        let length = request.headers[.contentLength].flatMap { Int($0) } ?? 0
        do {
            try admit(&call, request.head, channel)
            guard length <= APIRequest.bodyBytesMax else { throw APILimits.largeBody }
            // curl waits up to a second for this interim response before it sends a large body.
            if request.headers[.expect]?.lowercased() == "100-continue" {
                try await writer.writeInformationalHead(HTTPResponse(status: .continue))
            }
            for try await part in request.body {
                guard call.body.count + part.readableBytes <= APIRequest.bodyBytesMax else {
                    throw APILimits.largeBody
                }
                try bodies.take(part.readableBytes)
                call.body += part.readableBytesView
            }
            let (complete, handler) = (call, handler)
            response = await withTaskExecutorPreference(isShort(call) ? nil : globalConcurrentExecutor) {
                Response(await handler(complete))
            }
        } catch let refusal as BadRequest {
            response = Response(refusal.response)
            // The rest of a rejected request's body is never read, so the connection cannot be reused.
            if length > 0 || request.headers[.transferEncoding] != nil { response.headers[.connection] = "close" }
        }
        if request.method == .head {
            try await writer.writeResponse(response.head)
        } else {
            try await writer.write(response: response.head, body: response.body)
        }
    }
}

/// The server stopped although it was not cancelled.
struct ServerEnded: Error, CustomStringConvertible {
    let address: ListenAddress

    var description: String { "The HTTP API no longer listens on \(address)." }
}
#endif
