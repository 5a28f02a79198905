private import CHoldfastZstd
private import HoldfastPlatform

/// A trained dictionary for compression and decompression.
///
/// It owns zstd's objects, which any number of calls can use at once, because zstd only reads them.
@safe final class TrainedDictionary: Sendable {
    private let bytes: [UInt8]
    /// The address of the `ZSTD_DDict`.
    private let reading: UInt
    /// The addresses of the `ZSTD_CDict` for each compression level, created on first use.
    private let writing = Lock<[Int: UInt]>([:])

    /// Loads a dictionary from ``train(_:capacity:)``; returns nil if zstd does not accept it.
    init?(_ bytes: [UInt8]) {
        let made = unsafe bytes.withUnsafeBytes { unsafe ZSTD_createDDict($0.baseAddress, $0.count) }
        guard let made = unsafe made else { return nil }
        self.bytes = bytes
        reading = UInt(bitPattern: made)
    }

    deinit {
        unsafe ZSTD_freeDDict(OpaquePointer(bitPattern: reading))
        writing.withLock { for address in $0.values { unsafe ZSTD_freeCDict(OpaquePointer(bitPattern: address)) } }
    }

    var decompressor: OpaquePointer? { unsafe OpaquePointer(bitPattern: reading) }

    /// The `ZSTD_CDict` for a compression level; nil if memory is exhausted.
    func compressor(level: Int) -> OpaquePointer? {
        let address = writing.withLock { known -> UInt? in
            if let address = known[level] { return address }
            let made = unsafe bytes.withUnsafeBytes { unsafe ZSTD_createCDict($0.baseAddress, $0.count, CInt(level)) }
            guard let made = unsafe made else { return nil }
            known[level] = UInt(bitPattern: made)
            return known[level]
        }
        return unsafe address.flatMap { unsafe OpaquePointer(bitPattern: $0) }
    }
}

extension FrameCodec {
    /// Trains a dictionary of at most `capacity` bytes from `samples`; returns nil if zstd cannot.
    ///
    /// Training needs a few hundred samples, whose total size is about a hundred times that of the dictionary.
    package static func train(_ samples: [[UInt8]], capacity: Int) -> [UInt8]? {
        let contents = Array(samples.joined())
        let sizes = samples.map(\.count)
        var failed = false
        let dictionary = unsafe [UInt8](unsafeUninitializedCapacity: capacity) { output, count in
            let result = unsafe contents.withUnsafeBytes { contents in
                unsafe sizes.withUnsafeBufferPointer { sizes in
                    unsafe ZDICT_trainFromBuffer(
                        output.baseAddress,
                        capacity,
                        contents.baseAddress,
                        sizes.baseAddress,
                        UInt32(sizes.count)
                    )
                }
            }
            failed = ZDICT_isError(result) != 0
            count = failed ? 0 : result
        }
        return failed ? nil : dictionary
    }
}
