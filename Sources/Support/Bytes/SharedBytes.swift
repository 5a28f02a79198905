// Unsafe: the pointer is used on other threads, and does not retain its memory. The owner must keep the memory alive
// until those threads have finished.

/// Bytes that several threads read while their owner keeps them in memory.
///
/// `@unchecked`, because the compiler cannot verify that the bytes stay as they are.
@safe package struct SharedBytes: @unchecked Sendable {
    private let bytes: UnsafeRawBufferPointer

    /// Shares `bytes`, which must stay in memory unchanged as long as this value is used.
    package init(unretained bytes: Span<UInt8>) {
        unsafe self.bytes = bytes.withUnsafeBytes { unsafe $0 }
    }

    /// Calls `body` with the bytes.
    package func withSpan<Value, Failure: Error>(
        _ body: (Span<UInt8>) throws(Failure) -> Value
    ) throws(Failure) -> Value {
        try unsafe body(Span(_unsafeBytes: bytes))
    }
}
