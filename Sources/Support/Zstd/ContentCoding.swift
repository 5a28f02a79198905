private import CHoldfastZstd

/// The HTTP content coding `zstd` (RFC 8878, section 7.2).
///
/// Unlike the frames of a store, a body comes from another machine, and need not declare its decoded size.
package enum ContentCoding {
    /// Why a body was not decoded.
    package enum Fault: Error, Equatable {
        case tooLarge
        /// The body is not zstd; the text is zstd's own.
        case malformed(String)
    }

    /// The zstd compression level for request bodies.
    ///
    /// Higher levels shrink JSON lines by only a few percent more, which costs more time than it saves on a fast link.
    private static let level: CInt = 1

    /// Encodes a body as one frame that declares its decoded size; nil if zstd has no memory.
    package static func encode(_ body: [UInt8]) -> [UInt8]? {
        let capacity = ZSTD_compressBound(body.count)
        let frame = unsafe [UInt8](unsafeUninitializedCapacity: capacity) { output, count in
            let result = unsafe ZSTD_compress(output.baseAddress, capacity, body, body.count, level)
            count = ZSTD_isError(result) == 0 ? result : 0
        }
        return frame.isEmpty ? nil : frame
    }

    /// Decodes a body of one or more frames, and never uses more than `bytesMax` bytes for the result.
    ///
    /// One-shot decompression uses the output buffer as zstd's window, so a frame cannot make it allocate more memory.
    package static func decode(_ body: [UInt8], bytesMax: Int) throws(Fault) -> [UInt8] {
        // The two highest `UInt64` values are not sizes, but ZSTD_CONTENTSIZE_UNKNOWN and ZSTD_CONTENTSIZE_ERROR.
        let declared = unsafe ZSTD_getFrameContentSize(body, body.count)
        let isDeclared = declared < UInt64.max - 1
        if isDeclared, declared > bytesMax { throw .tooLarge }
        let firstFrameBytes = unsafe ZSTD_findFrameCompressedSize(body, body.count)
        let isExact = isDeclared && firstFrameBytes == body.count
        let capacity = isExact ? Int(declared) : bytesMax
        var result = 0
        let content = unsafe [UInt8](unsafeUninitializedCapacity: capacity) { output, count in
            result = unsafe ZSTD_decompress(output.baseAddress, capacity, body, body.count)
            count = ZSTD_isError(result) == 0 ? result : 0
        }
        guard ZSTD_isError(result) != 0 else { return content }
        if !isExact, ZSTD_getErrorCode(result) == ZSTD_error_dstSize_tooSmall { throw .tooLarge }
        throw .malformed(unsafe String(cString: ZSTD_getErrorName(result)))
    }
}
