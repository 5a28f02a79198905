#if Server
import HTTPTypes
import NIOCore
import NIOHTTP1
import TextFormats
import ServerAPI

/// Ends a connection as its client expects, and refuses what does not get as far as Hummingbird.
///
/// Hummingbird speaks HTTP/1.1 alone, and keeps each connection open. Clients with HTTP/1.0 wait for the end of the
/// connection, and refused clients may still be sending.
final class ConnectionRules: ChannelDuplexHandler {
    typealias InboundIn = HTTPServerRequestPart
    typealias InboundOut = HTTPServerRequestPart
    typealias OutboundIn = HTTPServerResponsePart
    typealias OutboundOut = HTTPServerResponsePart

    /// How much of the next request has arrived.
    private enum Arrival {
        case nothing, part, head
    }

    /// If the server closed a connection while the client sends, the client's system would discard the answer.
    private static let lingerTime = TimeAmount.seconds(5)

    private let limits: APILimits
    /// Why the requests of this connection are refused; nil if they are answered.
    private let refusal: BadRequest?
    /// The requests without a complete answer, in order.
    private var unanswered: [(version: HTTPVersion, isKeptAlive: Bool)] = []
    private var arrival = Arrival.nothing
    private var arrivedAt = NIODeadline.now()
    /// Whether the connection ends after the current answer.
    private var isLast = false
    /// Whether the last answer was sent, so that the rest of the input is ignored.
    private var isOver = false
    /// The next look for a stalled request.
    private var look: Scheduled<Void>?
    /// The end of a connection whose client does not close it.
    private var end: Scheduled<Void>?

    init(_ limits: APILimits, _ refusal: BadRequest?) { (self.limits, self.refusal) = (limits, refusal) }

    func handlerAdded(context: ChannelHandlerContext) { if refusal != nil { close(context, in: Self.lingerTime) } }

    func channelInactive(context: ChannelHandlerContext) {
        look?.cancel()
        end?.cancel()
        context.fireChannelInactive()
    }

    // MARK: Requests

    func channelRead(context: ChannelHandlerContext, data: NIOAny) {
        guard !isOver else { return }
        switch unwrapInboundIn(data) {
        case .head(var head):
            arrival = .head
            unanswered.append((head.version, head.isKeepAlive))
            if let refusal { return refuse(refusal, context) }
            // Hummingbird looks for exactly this field.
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
        // Bytes that were no complete head have arrived.
        if arrival == .nothing, unanswered.isEmpty { arrival = .part }
        if arrival != .nothing, look == nil { checkForStall(context) }
        context.fireChannelReadComplete()
    }

    func userInboundEventTriggered(context: ChannelHandlerContext, event: Any) {
        // The client has sent its last request, but it may still wait for the answer.
        if case ChannelEvent.inputClosed = event { arrival = .nothing }
        context.fireUserInboundEventTriggered(event)
    }

    private func checkForStall(_ context: ChannelHandlerContext) {
        let limit = TimeAmount.seconds(Int64(limits.stallSeconds))
        look = context.eventLoop.assumeIsolated().scheduleTask(deadline: arrivedAt + limit) { [self] in
            look = nil
            guard arrival != .nothing, !isOver else { return }
            if unanswered.count > (arrival == .head ? 1 : 0) {
                // An earlier request is still being answered.
                arrivedAt = .now()
            } else if arrivedAt + limit <= .now() {
                return refuse(limits.stalled, context)
            }
            checkForStall(context)
        }
    }

    // MARK: Answers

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
            if unanswered.first?.version == .http1_0 {
                // HTTP/1.0 has no such answers.
                promise?.succeed()
            } else {
                context.write(data, promise: promise)
            }
        case .head(var head):
            let request = unanswered.first ?? (.http1_1, false)
            isLast = !request.isKeptAlive || !head.isKeepAlive
            head.version = request.version
            if isLast || head.version == .http1_0 {
                head.headers.replaceOrAdd(name: "Connection", value: isLast ? "close" : "keep-alive")
            }
            context.write(wrapOutboundOut(.head(head)), promise: promise)
        case .body: context.write(data, promise: promise)
        case .end:
            if !unanswered.isEmpty { unanswered.removeFirst() }
            guard isLast else { return context.write(data, promise: promise) }
            finish(context, promise)
        }
    }

    /// Sends the end of the last answer, and then closes this side of the connection; the client closes the other one.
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
