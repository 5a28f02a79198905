// Unsafe: the C function gets the pointer and the length of a span, and does not keep them.

public import CHoldfastXXHash

/// The hash function for all checksums and the digest chain.
///
/// The specification is https://github.com/Cyan4973/xxHash/blob/dev/doc/xxhash_spec.md; seed 0, default secret. It
/// detects accidental damage, but not deliberate changes.
@usableFromInline package enum XXH3 {
    /// The 64-bit hash of `bytes`.
    @inlinable package static func hash64(_ bytes: Span<UInt8>) -> UInt64 {
        unsafe bytes.withUnsafeBytes { unsafe holdfast_xxh3_64($0.baseAddress, $0.count) }
    }

    /// The 128-bit hash of `bytes`.
    @inlinable package static func hash128(_ bytes: Span<UInt8>) -> Hash128 {
        let hash = unsafe bytes.withUnsafeBytes { unsafe holdfast_xxh3_128($0.baseAddress, $0.count) }
        return Hash128(high: hash.high, low: hash.low)
    }
}

/// A 128-bit hash; its bytes are the high half, then the low half, each big-endian (XXH's canonical form).
@usableFromInline package struct Hash128: Sendable, Hashable {
    // `low` is declared before `high` to match the order in which the C function returns the halves.
    @usableFromInline package var low: UInt64
    @usableFromInline package var high: UInt64

    /// All bits zero, the start of a digest chain.
    package static var zero: Self { Self(high: 0, low: 0) }

    @inlinable package init(high: UInt64, low: UInt64) {
        self.high = high
        self.low = low
    }
}
