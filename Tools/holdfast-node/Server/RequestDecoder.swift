#if Server
import HoldfastPlatform
import NIOCore
import NIOHTTP1

/// SwiftNIO's decoder of requests, with two things that it lacks.
///
/// It reports when a head begins to arrive, and it goes on after a request that offers another protocol.
final class RequestDecoder: ByteToMessageDecoder {
    typealias InboundOut = HTTPServerRequestPart

    /// Whether bytes have arrived since the last part, which means that a head has begun; the receiver of parts resets it.
    var isHeadPartial = false
    /// Set by the receiver of parts at the end of a request whose offer of an upgrade the server ignores.
    var hasDeclinedUpgrade = false
    private var decoder = RequestDecoder.makeDecoder()

    private static func makeDecoder() -> HTTPRequestDecoder {
        var limits = NIOHTTPDecoderLimitConfiguration()
        (limits.maxHeaderListSize, limits.maxHeaderFieldCount) = (APILimits.headBytes, APILimits.headFields)
        return HTTPRequestDecoder(limitConfiguration: limits)
    }

    func decoderAdded(context: ChannelHandlerContext) { decoder.decoderAdded(context: context) }

    func decoderRemoved(context: ChannelHandlerContext) { decoder.decoderRemoved(context: context) }

    func decode(context: ChannelHandlerContext, buffer: inout ByteBuffer) throws -> DecodingState {
        let (input, wasHeadPartial) = (buffer, exchange(&isHeadPartial, with: true))
        let state = try decoder.decode(context: context, buffer: &buffer)
        // Empty lines between requests begin nothing (RFC 9112, section 2.2).
        if isHeadPartial, !wasHeadPartial {
            isHeadPartial = input.readableBytesView.contains { $0 != 0x0D && $0 != 0x0A }
        }
        guard exchange(&hasDeclinedUpgrade, with: false) else { return state }
        // The decoder has stopped for good, and has left the next request in the buffer.
        decoderRemoved(context: context)
        decoder = Self.makeDecoder()
        decoderAdded(context: context)
        return .continue
    }

    func decodeLast(context: ChannelHandlerContext, buffer: inout ByteBuffer, seenEOF: Bool) throws -> DecodingState {
        try decoder.decodeLast(context: context, buffer: &buffer, seenEOF: seenEOF)
    }
}
#endif
