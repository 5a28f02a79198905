import Dispatch
import HoldfastBytes
import TestSupport
import Testing

/// The thread sanitizer fails this suite if an encoder writes to the storage that all empty arrays share.
@Suite("Encoders of empty input", .throttled) struct EmptyBytesTests {
    @Test("several threads can add nothing to empty arrays at the same time") func concurrent() {
        DispatchQueue.concurrentPerform(iterations: 2000) { _ in
            let empty = [UInt8](room: 0) { _ in }
            var (copy, base64) = (empty, empty)
            copy.append(copying: empty.span)
            base64.append(base64: empty.span)
            #expect(copy.isEmpty && base64.isEmpty)
        }
    }
}
