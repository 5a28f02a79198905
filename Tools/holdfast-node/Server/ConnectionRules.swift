#if Server
import HTTPTypes
import NIOCore
import NIOHTTP1
import TextFormats
import ServerAPI

/// A channel handler for keep-alive, lingering close, request timeouts and the connection limit.
///
/// Hummingbird supports only HTTP/1.1, and keeps every connection open, but an HTTP/1.0 client waits for the server to
/// close it. This handler also rejects stalled requests and excess connections itself. A rejected client may still be
/// sending, so the handler half-closes the connection and discards input for a while before it closes it fully.
final class ConnectionRules: ChannelDuplexHandler {
    typealias InboundIn = HTTPServerRequestPart
    typealias InboundOut = HTTPServerRequestPart
    typealias OutboundIn = HTTPServerResponsePart
    typealias OutboundOut = HTTPServerResponsePart

    /// How much of the next request has arrived.
    private enum Arrival {
        case nothing, part, head
    }

    /// How long a rejected or half-closed connection stays open before the server closes it fully.
    ///
    /// Closing it while the client is still sending would cause a TCP reset, which can discard the response.
    private static let lingerTime = TimeAmount.seconds(5)

    private let limits: APILimits
    /// The error response for a connection that exceeds the connection limit; nil if requests are served normally.
    private let refusal: BadRequest?
    /// The requests whose responses are not complete yet, in order of arrival.
    private var pendingRequests: [(version: HTTPVersion, isKeptAlive: Bool)] = []
    private var arrival = Arrival.nothing
    private var arrivedAt = NIODeadline.now()
    /// Whether the connection is closed after the current response.
    private var isLast = false
    /// Whether the final response has been sent, after which input is discarded.
    private var isOver = false
    /// The timer for the next check for a stalled request.
    private var stallTimer: Scheduled<Void>?
    /// The timer that closes the connection if the client does not.
    private var end: Scheduled<Void>?

    init(_ limits: APILimits, _ refusal: BadRequest?) { (self.limits, self.refusal) = (limits, refusal) }

    func handlerAdded(context: ChannelHandlerContext) { if refusal != nil { close(context, in: Self.lingerTime) } }

    func channelInactive(context: ChannelHandlerContext) {
        stallTimer?.cancel()
        end?.cancel()
        context.fireChannelInactive()
    }

    // MARK: Requests

    func channelRead(context: ChannelHandlerContext, data: NIOAny) {
        guard !isOver else { return }
        switch unwrapInboundIn(data) {
        case .head(var head):
            arrival = .head
            pendingRequests.append((head.version, head.isKeepAlive))
            if let refusal { return refuse(refusal, context) }
            // Normalise the request to `Connection: close`, because Hummingbird closes the connection only for exactly
            // this header.
            if !head.isKeepAlive { head.headers.replaceOrAdd(name: "Connection", value: "close") }
            context.fireChannelRead(wrapInboundOut(.head(head)))
        case .body: context.fireChannelRead(data)
        case .end:
            arrival = .nothing
            context.fireChannelRead(data)
        }
    }

    func channelReadComplete(context: ChannelHandlerContext) {
        arrivedAt = .now()
        // Data has arrived, but not yet a complete request head.
        if arrival == .nothing, pendingRequests.isEmpty { arrival = .part }
        if arrival != .nothing, stallTimer == nil { checkForStall(context) }
        context.fireChannelReadComplete()
    }

    func userInboundEventTriggered(context: ChannelHandlerContext, event: Any) {
        // The client has half-closed the connection, but may still be waiting for the response.
        if case ChannelEvent.inputClosed = event { arrival = .nothing }
        context.fireUserInboundEventTriggered(event)
    }

    private func checkForStall(_ context: ChannelHandlerContext) {
        let limit = TimeAmount.seconds(Int64(limits.stallSeconds))
        stallTimer = context.eventLoop.assumeIsolated().scheduleTask(deadline: arrivedAt + limit) { [self] in
            stallTimer = nil
            guard arrival != .nothing, !isOver else { return }
            if pendingRequests.count > (arrival == .head ? 1 : 0) {
                // An earlier pipelined request is still being handled, so the client is not at fault.
                arrivedAt = .now()
            } else if arrivedAt + limit <= .now() {
                return refuse(limits.stalled, context)
            }
            checkForStall(context)
        }
    }

    // MARK: Responses

    private func refuse(_ refusal: BadRequest, _ context: ChannelHandlerContext) {
        let body = ByteBuffer(string: refusal.json.line + "\n")
        let status = HTTPResponseStatus(statusCode: refusal.status)
        let headers: HTTPHeaders = [
            "Content-Type": "application/json", "Content-Length": "\(body.readableBytes)", "Connection": "close",
        ]
        let head = HTTPResponseHead(version: .http1_1, status: status, headers: headers)
        for part in [OutboundIn.head(head), .body(.byteBuffer(body)), .end(nil)] {
            write(context: context, data: wrapOutboundOut(part), promise: nil)
        }
    }

    func write(context: ChannelHandlerContext, data: NIOAny, promise: EventLoopPromise<Void>?) {
        guard !isOver else {
            promise?.fail(ChannelError.outputClosed)
            return
        }
        switch unwrapOutboundIn(data) {
        case .head(let head) where head.status.code < 200:
            if pendingRequests.first?.version == .http1_0 {
                // HTTP/1.0 has no informational (1xx) responses.
                promise?.succeed()
            } else {
                context.write(data, promise: promise)
            }
        case .head(var head):
            let request = pendingRequests.first ?? (.http1_1, false)
            isLast = !request.isKeptAlive || !head.isKeepAlive
            head.version = request.version
            if isLast || head.version == .http1_0 {
                head.headers.replaceOrAdd(name: "Connection", value: isLast ? "close" : "keep-alive")
            }
            context.write(wrapOutboundOut(.head(head)), promise: promise)
        case .body: context.write(data, promise: promise)
        case .end:
            if !pendingRequests.isEmpty { pendingRequests.removeFirst() }
            guard isLast else { return context.write(data, promise: promise) }
            finish(context, promise)
        }
    }

    /// Completes the final response and half-closes the connection, leaving the client to close its side.
    private func finish(_ context: ChannelHandlerContext, _ promise: EventLoopPromise<Void>?) {
        isOver = true
        let sent = context.eventLoop.makePromise(of: Void.self)
        sent.futureResult.cascade(to: promise)
        sent.futureResult.assumeIsolated().whenComplete { _ in context.close(mode: .output, promise: nil) }
        context.writeAndFlush(wrapOutboundOut(.end(nil)), promise: sent)
        close(context, in: Self.lingerTime)
    }

    private func close(_ context: ChannelHandlerContext, in time: TimeAmount) {
        end?.cancel()
        end = context.eventLoop.assumeIsolated().scheduleTask(in: time) { context.close(promise: nil) }
    }
}
#endif
