import Glibc
import HoldfastBytes
import HoldfastTesting
import HoldfastZstd
import RegionFailover
import ReplayFormat
import TestSupport
import Testing

@testable import HoldfastTextFormats
@testable import HoldfastTool
@testable import ReplayStore

@Suite("A replicated append with too many entries in small frames", .throttled) struct ManyEntriesTests {
    @Test("an append with too many entries is refused for their number, before it takes much memory") func refused()
        async
    {
        Heap.prepare()
        await #expect(processExitsWith: .success) {
            Heap.run {
                let write = OutstandingWrite(origin: "us", incarnation: 1, sequence: 1, key: "", value: "")
                let time = Timestamp(milliseconds: 1)
                let full = LogFrame.build(Array(repeating: write, count: 256), enqueuedAt: time, level: 0)
                // More entries than a command of 1 MiB may have, and a last one whose key is too long.
                let key = [UInt8](repeating: 0, count: OutstandingWrite.keySizeMax + 1)
                let long = OutstandingWrite(origin: "us", incarnation: 1, sequence: 2, key: key, value: [])
                let frames =
                    (0..<50_000).flatMap { _ in full } + LogFrame.build([long], enqueuedAt: time, level: 0)
                let before = Heap.end
                do throws(HoldfastError) {
                    _ = try AppendCall(frames, to: ["eu"], ifEpoch: nil, enqueuedAt: time, codec: FrameCodec())
                    preconditionFailure("it was taken")
                } catch {
                    precondition(error.code == .tooLarge && error.index == nil, "\(error)")
                }
                let grown = Heap.end - before
                precondition(grown <= 16 << 20, "it took \(grown) bytes")
                exit(0)
            }
        }
    }
}
