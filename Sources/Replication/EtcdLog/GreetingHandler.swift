#if Etcd
internal import NIOCore

/// Inspects the first bytes from a server, to diagnose an endpoint that is not etcd.
///
/// Without this handler, the gRPC library would report only a protocol error, or wait forever.
final class GreetingHandler: ChannelInboundHandler {
    typealias InboundIn = ByteBuffer
    typealias InboundOut = ByteBuffer

    /// The reason why a server at a configured endpoint cannot be used as etcd.
    enum Failure: Error {
        case isSilent
        case speaksHTTP1
    }

    /// How long a server may take to send its first bytes.
    static let timeout = TimeAmount.seconds(10)

    private var timer: Scheduled<Void>?
    private var isOver = false

    func channelActive(context: ChannelHandlerContext) {
        timer = context.eventLoop.assumeIsolated().scheduleTask(in: Self.timeout) {
            context.fireErrorCaught(Failure.isSilent)
        }
        context.fireChannelActive()
    }

    func channelRead(context: ChannelHandlerContext, data: NIOAny) {
        if !isOver {
            isOver = true
            timer?.cancel()
            if unwrapInboundIn(data).readableBytesView.starts(with: "HTTP/1".utf8) {
                context.fireErrorCaught(Failure.speaksHTTP1)
                return
            }
        }
        context.fireChannelRead(data)
    }

    func channelInactive(context: ChannelHandlerContext) {
        timer?.cancel()
        context.fireChannelInactive()
    }
}
#endif
