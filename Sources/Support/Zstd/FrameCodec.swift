private import CHoldfastZstd
private import Glibc
private import HoldfastPlatform

/// An error for bytes that are not a zstd frame, or not the expected one.
package struct ZstdError: Error, Sendable, Hashable, CustomStringConvertible {
    /// What is wrong, in zstd's own words if available.
    package let description: String
}

/// Compresses and decompresses single zstd frames, from any thread.
///
/// The codec pools zstd's contexts, each used by one call at a time, because creating a context takes longer than
/// processing a small frame. Pointers are never passed outside this file.
@safe package final class FrameCodec: Sendable {
    /// The unused contexts, stored as addresses because the standard library's pointers are not `Sendable`.
    private let idle = Lock<Idle>(Idle())

    /// The compression dictionaries that were added, keyed by the number with which blocks refer to them.
    private let dictionaries = Lock<[UInt32: TrainedDictionary]>([:])

    /// The frames that were stored or decompressed last, oldest first.
    ///
    /// The replay of each region usually reads a frame right after its append. A batch can also end inside a block,
    /// which its acknowledgement and the next read need again. An entry is found by its bytes, so it cannot be stale.
    private let recent = Lock(Recent())

    private struct Recent {
        static let (framesMax, frameBytesMax, bytesMax) = (16, 64 << 10, 512 << 10)

        var frames: [(frame: [UInt8], dictionary: UInt32?, content: [UInt8])] = []
        /// The size of their content.
        var bytes = 0
    }

    private struct Idle {
        var compressors: [UInt] = []
        var decompressors: [UInt] = []
    }

    package init() {}

    /// Adds a dictionary for reading and writing frames; returns false if zstd does not accept it.
    ///
    /// The dictionary of an existing number is not replaced.
    @discardableResult package func add(dictionary bytes: [UInt8], number: UInt32) -> Bool {
        guard !knows(dictionary: number) else { return true }
        guard let dictionary = TrainedDictionary(bytes) else { return false }
        dictionaries.withLock { $0[number] = $0[number] ?? dictionary }
        return true
    }

    /// Whether the codec has the dictionary with this number.
    package func knows(dictionary number: UInt32) -> Bool { dictionaries.withLock { $0[number] != nil } }

    /// The number of the newest dictionary, which is the greatest one.
    package var newestDictionary: UInt32? { dictionaries.withLock { $0.keys.max() } }

    deinit {
        idle.withLock { idle in
            for address in idle.compressors { unsafe ZSTD_freeCCtx(OpaquePointer(bitPattern: address)) }
            for address in idle.decompressors { unsafe ZSTD_freeDCtx(OpaquePointer(bitPattern: address)) }
        }
    }

    /// Compresses `content`; returns nil if the frame would not be shorter than the content.
    ///
    /// The frame's header records the content's size. It has no checksum, because the block that contains the frame has
    /// one, and no dictionary ID.
    package func compress(_ content: Span<UInt8>, level: Int, dictionary: UInt32? = nil) -> [UInt8]? {
        guard content.count > 1 else { return nil }
        let taken = idle.withLock { $0.compressors.popLast() }
        guard let context = unsafe taken.flatMap({ unsafe OpaquePointer(bitPattern: $0) }) ?? ZSTD_createCCtx() else {
            return nil
        }
        defer { idle.withLock { $0.compressors.append(UInt(bitPattern: context)) } }
        // The dictionary owns zstd's objects, so retain it until the end of the call.
        let known = dictionary.flatMap { number in dictionaries.withLock { $0[number] } }
        defer { withExtendedLifetime(known) {} }
        if dictionary != nil {
            guard unsafe prepare(context, known?.compressor(level: level)) else { return nil }
        }
        // Give zstd an output buffer one byte shorter than the content, so that it fails if compression saves nothing.
        let capacity = content.count - 1
        var failed = false
        let frame = unsafe [UInt8](unsafeUninitializedCapacity: capacity) { output, count in
            let result = unsafe content.withUnsafeBytes { input in
                if known != nil {
                    return unsafe ZSTD_compress2(context, output.baseAddress, capacity, input.baseAddress, input.count)
                }
                return unsafe ZSTD_compressCCtx(
                    context,
                    output.baseAddress,
                    capacity,
                    input.baseAddress,
                    input.count,
                    CInt(level)
                )
            }
            failed = ZSTD_isError(result) != 0
            count = failed ? 0 : result
        }
        if known != nil { _ = unsafe ZSTD_CCtx_reset(context, ZSTD_reset_session_and_parameters) }
        return failed ? nil : frame
    }

    /// Makes a compression context use `dictionary` without writing its ID into frames; returns false on failure.
    private func prepare(_ context: OpaquePointer, _ dictionary: OpaquePointer?) -> Bool {
        guard let dictionary = unsafe dictionary else { return false }
        let results = unsafe [
            ZSTD_CCtx_reset(context, ZSTD_reset_session_and_parameters),
            ZSTD_CCtx_setParameter(context, ZSTD_c_dictIDFlag, 0), ZSTD_CCtx_refCDict(context, dictionary),
        ]
        return results.allSatisfy { ZSTD_isError($0) == 0 }
    }

    /// Decompresses `frame`, which must be a single frame with exactly `count` bytes of content.
    ///
    /// `count`: The number of bytes that are allocated for the result, so the caller must limit it.
    /// `dictionary`: The number of the dictionary with which the frame was compressed; nil for none.
    package func decompress(_ frame: Span<UInt8>, count: Int, dictionary: UInt32? = nil) throws(ZstdError) -> [UInt8] {
        let known = dictionary.flatMap { number in dictionaries.withLock { $0[number] } }
        defer { withExtendedLifetime(known) {} }
        if let dictionary, known == nil {
            throw ZstdError(description: "the block needs dictionary \(dictionary), which the store does not have")
        }
        let declared = unsafe frame.withUnsafeBytes { unsafe ZSTD_getFrameContentSize($0.baseAddress, $0.count) }
        guard declared == UInt64(count) else {
            throw ZstdError(description: "the frame does not have the size of \(count) bytes in its block")
        }
        if let content = recentContent(of: frame, dictionary: dictionary) { return content }
        let taken = idle.withLock { $0.decompressors.popLast() }
        guard let context = unsafe taken.flatMap({ unsafe OpaquePointer(bitPattern: $0) }) ?? ZSTD_createDCtx() else {
            throw ZstdError(description: "no memory for a decompression context")
        }
        defer { idle.withLock { $0.decompressors.append(UInt(bitPattern: context)) } }
        var failure: String?
        let content = unsafe [UInt8](unsafeUninitializedCapacity: count) { output, filled in
            let result = unsafe frame.withUnsafeBytes { input in
                // Without a dictionary, the last argument is null.
                unsafe ZSTD_decompress_usingDDict(
                    context,
                    output.baseAddress,
                    count,
                    input.baseAddress,
                    input.count,
                    known?.decompressor
                )
            }
            if ZSTD_isError(result) != 0 {
                failure = unsafe String(cString: ZSTD_getErrorName(result))
                filled = 0
            } else {
                filled = result
            }
        }
        if let failure { throw ZstdError(description: failure) }
        guard content.count == count else {
            throw ZstdError(description: "the frame has \(content.count) bytes, but its block \(count)")
        }
        guard count <= Recent.frameBytesMax else { return content }
        remember(content, of: unsafe frame.withUnsafeBufferPointer { unsafe Array($0) }, dictionary: dictionary)
        return content
    }

    /// Keeps the content of a small frame for a while, so that reading it needs no decompression.
    package func remember(_ content: [UInt8], of frame: [UInt8], dictionary: UInt32?) {
        guard content.count <= Recent.frameBytesMax else { return }
        recent.withLock { recent in
            recent.bytes += content.count
            while recent.frames.count == Recent.framesMax || recent.bytes > Recent.bytesMax {
                recent.bytes -= recent.frames.removeFirst().content.count
            }
            recent.frames.append((frame, dictionary, content))
        }
    }

    private func recentContent(of frame: Span<UInt8>, dictionary: UInt32?) -> [UInt8]? {
        unsafe frame.withUnsafeBytes { bytes in
            guard let start = bytes.baseAddress else { return nil }
            return recent.withLock { recent in
                recent.frames.last { entry in
                    guard entry.frame.count == bytes.count, entry.dictionary == dictionary else { return false }
                    return unsafe memcmp(entry.frame, start, bytes.count) == 0
                }?.content
            }
        }
    }

    /// The version of the loaded library, such as `1.5.4`.
    package static var version: String { unsafe String(cString: ZSTD_versionString()) }
}
