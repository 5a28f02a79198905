// Unsafe: the memory comes from mmap as a pointer. Only the buffer uses it, every access is checked against its size,
// and `deinit` frees it.

private import Glibc

/// Page-aligned memory, as direct writes need it; initially zeros, and allocated by the system when it is first used.
///
/// `@unchecked`, because the compiler cannot verify that the pointer has only one owner.
@usableFromInline @safe package struct PageBuffer: ~Copyable, @unchecked Sendable {
    @usableFromInline let start: UnsafeMutableRawPointer
    /// The size in bytes.
    @usableFromInline package let count: Int

    /// Allocates `count` bytes, at least one; ends the process if memory is exhausted, as arrays do.
    package init(count: Int) {
        precondition(count > 0, "a buffer of \(count) bytes")
        let start = unsafe mmap(nil, count, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0)
        guard let start = unsafe start, unsafe start != MAP_FAILED else {
            // The process is out of memory, so terminate it, as Swift does after any other failed allocation.
            fatalError("mmap of \(count) bytes: \(errorText(errno))")
        }
        unsafe self.start = start
        self.count = count
    }

    deinit { unsafe munmap(start, count) }

    @inlinable @inline(__always) func check(_ offset: Int, _ size: Int) {
        precondition(offset >= 0 && size >= 0 && offset <= count - size, "\(size) bytes at \(offset) of \(count)")
    }

    /// The `size` bytes at `offset`.
    @inlinable @inline(__always) @_lifetime(borrow self)
    package func bytes(at offset: Int, size: Int) -> Span<UInt8> {
        check(offset, size)
        let bytes = unsafe UnsafeRawBufferPointer(start: start + offset, count: size)
        return unsafe _overrideLifetime(Span(_unsafeBytes: bytes), borrowing: self)
    }

    /// The `size` bytes at `offset`, for writing.
    @inlinable @inline(__always) @_lifetime(&self)
    package mutating func mutableBytes(at offset: Int, size: Int) -> MutableRawSpan {
        check(offset, size)
        let bytes = unsafe MutableRawSpan(_unsafeStart: start + offset, byteCount: size)
        return unsafe _overrideLifetime(bytes, mutating: &self)
    }

    /// Copies `bytes` to `offset`.
    @inlinable @inline(__always) package mutating func copy(_ bytes: Span<UInt8>, to offset: Int) {
        check(offset, bytes.count)
        unsafe bytes.withUnsafeBytes { bytes in
            guard let from = bytes.baseAddress else { return }
            unsafe (start + offset).copyMemory(from: from, byteCount: bytes.count)
        }
    }

    /// Sets the `size` bytes at `offset` to zero.
    @inlinable package mutating func clear(at offset: Int, size: Int) {
        check(offset, size)
        unsafe (start + offset).initializeMemory(as: UInt8.self, repeating: 0, count: size)
    }
}
