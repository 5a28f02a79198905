#if Etcd
internal import NIOCore

/// Takes the PINGs of a member out of the bytes that it sends, and answers them late.
///
/// etcd sends a PING with a request that it reads, to estimate the bandwidth, unless an earlier one is not answered
/// yet. The gRPC library takes 200 PINGs in 30 seconds for an attack, and ends the connection. It has no setting for
/// that, and etcd has none that stops the PINGs.
struct PingDecoder: ByteToMessageDecoder {
    typealias InboundOut = ByteBuffer

    static let delay = TimeAmount.seconds(1)
    private static let headerSize = 9
    private static let pingType: UInt8 = 6
    private static let acknowledged: UInt8 = 1

    /// Passes on one frame, or answers it if it is a PING.
    func decode(context: ChannelHandlerContext, buffer: inout ByteBuffer) -> DecodingState {
        let start = buffer.readerIndex
        guard let length = buffer.getInteger(at: start, as: UInt32.self).map({ Int($0 >> 8) }),
            let type = buffer.getInteger(at: start + 3, as: UInt8.self),
            let flags = buffer.getInteger(at: start + 4, as: UInt8.self),
            var frame = buffer.readSlice(length: Self.headerSize + length)
        else { return .needMoreData }
        if type == Self.pingType, flags & Self.acknowledged == 0, length == 8 {
            frame.setInteger(Self.acknowledged, at: frame.readerIndex + 4)
            let answer = NIOAny(frame)
            context.eventLoop.assumeIsolated().scheduleTask(in: Self.delay) {
                context.writeAndFlush(answer, promise: nil)
            }
        } else {
            context.fireChannelRead(wrapInboundOut(frame))
        }
        return .continue
    }
}
#endif
