#if Etcd
internal import NIOCore

/// Intercepts a member's HTTP/2 PING frames, and acknowledges them after a delay.
///
/// To estimate the bandwidth, etcd sends a PING whenever it reads a request and has no PING outstanding. The gRPC
/// library treats 200 PINGs in 30 seconds as a flood, and closes the connection. Neither side can be configured to
/// avoid this, so this decoder hides the PINGs from the library, and limits their rate by delaying each
/// acknowledgement.
struct PingDecoder: ByteToMessageDecoder {
    typealias InboundOut = ByteBuffer

    static let delay = TimeAmount.seconds(1)
    private static let headerSize = 9
    private static let pingType: UInt8 = 6
    private static let acknowledged: UInt8 = 1

    /// Forwards one frame, or schedules an acknowledgement if it is a PING.
    func decode(context: ChannelHandlerContext, buffer: inout ByteBuffer) -> DecodingState {
        let start = buffer.readerIndex
        guard let length = buffer.getInteger(at: start, as: UInt32.self).map({ Int($0 >> 8) }),
            let type = buffer.getInteger(at: start + 3, as: UInt8.self),
            let flags = buffer.getInteger(at: start + 4, as: UInt8.self),
            var frame = buffer.readSlice(length: Self.headerSize + length)
        else { return .needMoreData }
        if type == Self.pingType, flags & Self.acknowledged == 0, length == 8 {
            frame.setInteger(Self.acknowledged, at: frame.readerIndex + 4)
            let response = NIOAny(frame)
            context.eventLoop.assumeIsolated().scheduleTask(in: Self.delay) {
                context.writeAndFlush(response, promise: nil)
            }
        } else {
            context.fireChannelRead(wrapInboundOut(frame))
        }
        return .continue
    }
}
#endif
