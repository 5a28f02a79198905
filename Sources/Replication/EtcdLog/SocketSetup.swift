#if Etcd
internal import HoldfastPlatform
internal import NIOCore
internal import NIOSSL

/// Prepares each new socket of a member's gRPC client.
final class SocketSetup: Sendable {
    /// The timeout for establishing a TCP connection.
    ///
    /// It is short because the kernel retransmits a SYN with exponential backoff, so a new attempt reaches a recovered
    /// member sooner.
    private static let connectTimeout = TimeAmount.seconds(2)
    /// The minimum interval between two connection attempts.
    ///
    /// The gRPC library backs off after a failed attempt, but not after an established connection has closed.
    private static let pause = TimeAmount.milliseconds(100)

    private let next = Lock(NIODeadline.now())

    /// Waits until the next connection attempt is allowed, then sets a new socket's connect timeout and handlers.
    func prepare(_ channel: any Channel) -> EventLoopFuture<Void> {
        let start = next.withLock { next in
            let start = max(next, NIODeadline.now())
            next = start + Self.pause
            return start
        }
        return channel.eventLoop.scheduleTask(deadline: start) {}.futureResult
            .flatMap { channel.setOption(.connectTimeout, value: Self.connectTimeout) }
            .flatMapThrowing {
                let pipeline = channel.pipeline.syncOperations
                let handlers: [any ChannelHandler] = [GreetingHandler(), ByteToMessageHandler(PingDecoder())]
                if let security = try? pipeline.handler(type: NIOSSLClientHandler.self) {
                    try pipeline.addHandlers(handlers, position: .after(security))
                } else {
                    try pipeline.addHandlers(handlers, position: .first)
                }
            }
    }
}
#endif
