// Unsafe: pwrite takes the pointer and length of a span, and does not keep them.

private import CHoldfastPlatform
private import Glibc

/// Positioned writes (`pwrite`) and data-only syncs (`fdatasync`).
extension File {
    /// The flag `O_DIRECT` for writes that bypass the system's cache; the C library defines it only with `_GNU_SOURCE`.
    package static var direct: CInt { CInt(holdfast_direct) }

    /// Writes all of `bytes` at `offset`.
    ///
    /// - Throws: The error of `pwrite`. Some of the bytes may already have been written.
    package func write(_ bytes: Span<UInt8>, at offset: Int64) throws(SystemError) {
        var written = 0
        while written < bytes.count {
            let got = unsafe bytes.withUnsafeBytes { buffer in
                unsafe pwrite(
                    descriptor,
                    buffer.baseAddress?.advanced(by: written),
                    buffer.count - written,
                    off_t(offset) + off_t(written)
                )
            }
            if got < 0, errno == EINTR { continue }
            guard got > 0 else { throw SystemError(call: "pwrite", number: got < 0 ? errno : EIO, path: path) }
            written += got
        }
    }

    /// Returns when the written data is on the disk, with the metadata that is needed to read it.
    package func syncData() throws(SystemError) {
        guard fdatasync(descriptor) == 0 else { throw SystemError(call: "fdatasync", number: errno, path: path) }
    }
}
