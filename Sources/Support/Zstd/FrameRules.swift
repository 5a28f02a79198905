private import CHoldfastZstd

extension FrameCodec {
    /// Describes a feature of a frame that ``compress(_:level:dictionary:)`` never uses; nil for a normal frame.
    ///
    /// A frame with such a feature can still be decompressed. Decompress the frame before calling this function, which
    /// assumes a valid header.
    package static func unexpectedFeature(of frame: Span<UInt8>) -> String? {
        let length = unsafe frame.withUnsafeBytes { unsafe ZSTD_findFrameCompressedSize($0.baseAddress, $0.count) }
        guard length == frame.count else { return "additional bytes after the zstd frame, or a second frame" }
        // RFC 8878, section 3.1.1.1.1: the byte after the four-byte magic number describes the header.
        let descriptor = frame[4]
        if descriptor & 0b11 != 0 { return "a zstd frame with its own dictionary number" }
        if descriptor & 0b100 != 0 { return "a zstd frame with its own checksum" }
        return nil
    }
}
