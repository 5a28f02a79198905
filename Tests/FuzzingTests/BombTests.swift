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

/// A small zstd frame that expands to many bytes.
private struct Bomb {
    /// The content size in the frame's header; nil if the header has none.
    var declared: UInt64?
    /// The number of runs of 128 KiB in the frame.
    var runs: Int
    /// The content length in the block's header.
    var contentLength: UInt32

    /// A frame as in RFC 8878: magic number, descriptor, content size, and blocks of a repeated byte.
    private var frame: [UInt8] {
        var bytes: [UInt8] = [0x28, 0xB5, 0x2F, 0xFD]
        if let declared {
            bytes.append(0xE0)
            for index in 0..<8 { bytes.append(UInt8(truncatingIfNeeded: declared >> UInt64(8 * index))) }
        } else {
            // No size, and a window of 128 KiB.
            bytes += [0x00, 0x38]
        }
        for run in 0..<runs {
            let header = UInt32(128 << 10) << 3 | 1 << 1 | (run == runs - 1 ? 1 : 0)
            for index in 0..<3 { bytes.append(UInt8(truncatingIfNeeded: header >> UInt32(8 * index))) }
            bytes.append(0)
        }
        return bytes
    }

    /// A block that contains the frame.
    var block: [UInt8] {
        let frame = frame
        let header = BlockHeader(
            isCompressed: true,
            skipped: nil,
            frameEntries: 1,
            store: StoreID(high: 1, low: 2),
            queue: 1,
            firstPosition: 1,
            chainBefore: .zero,
            firstEnqueuedAt: Timestamp(milliseconds: 0),
            rawBytes: 0,
            contentLength: Int(contentLength),
            frameLength: frame.count
        )
        return header.block(with: frame)
    }

    /// The memory that a refusal may take: none for the claimed size, unless the frame and the block agree on it.
    var bound: Int {
        let isBelievable = declared == UInt64(contentLength) && Int(contentLength) <= FrameContent.bytesMax
        return (isBelievable ? Int(contentLength) : 0) + 1 << 20
    }
}

@Suite("A compressed frame that expands to much more than its size", .throttled) struct BombTests {
    private static let most = UInt32(FrameContent.bytesMax)

    @Test("a frame that expands too much is refused, and takes no more memory than a block may have") func refused()
        async
    {
        Heap.prepare()
        await #expect(processExitsWith: .success) {
            Heap.run {
                let most = BombTests.most
                let bombs = [
                    // More than any block may have, according to the frame, the header, or both.
                    Bomb(declared: 1 << 40, runs: 1, contentLength: most),
                    Bomb(declared: .max, runs: 1, contentLength: most),
                    Bomb(declared: UInt64(most) + 1, runs: 131, contentLength: most + 1),
                    Bomb(declared: UInt64(UInt32.max), runs: 1, contentLength: .max),
                    // More than the frame says, less than it says, and a frame without a size.
                    Bomb(declared: 1000, runs: 4096, contentLength: 1000),
                    Bomb(declared: UInt64(most), runs: 1, contentLength: most),
                    Bomb(declared: nil, runs: 4096, contentLength: most),
                    // As much as the frame says, but without entries.
                    Bomb(declared: 130 << 17, runs: 130, contentLength: 130 << 17),
                ]
                for (index, bomb) in bombs.enumerated() {
                    let (block, codec) = (bomb.block, FrameCodec())
                    let before = Heap.end
                    let entries = try? VerifiedBlock(
                        block,
                        store: StoreID(high: 1, low: 2),
                        queue: 1,
                        firstPosition: 1
                    ).entries(codec)
                    let grown = Heap.end - before
                    precondition(entries == nil, "bomb \(index) was taken")
                    precondition(grown <= bomb.bound, "bomb \(index) took \(grown) bytes, of \(bomb.bound)")
                    Heap.trim()
                }
                exit(0)
            }
        }
    }
}
