public import Holdfast
import HoldfastTesting

/// Bytes that cannot be compressed, cut cheaply from 2 MiB that are made once.
public enum Noise {
    /// The most bytes in a value.
    public static let countMax = 1 << 20

    private static let bytes: [UInt8] = {
        var random = SplitMix64(seed: 0)
        // Many processes of the tests need these bytes, and `map` takes several times as long in a debug build.
        var bytes = [UInt8](repeating: 0, count: 2 << 20)
        var index = 0
        while index < 2 << 20 {
            bytes[index] = UInt8(truncatingIfNeeded: random.next())
            index += 1
        }
        return bytes
    }()

    /// A write whose value of `size` bytes depends only on its sequence.
    public static func write(_ sequence: UInt64, _ size: Int) -> OutstandingWrite {
        let start = Int((sequence &* 0x9E37_79B9_7F4A_7C15) >> 44)
        return OutstandingWrite(
            origin: "us",
            incarnation: 1,
            sequence: sequence,
            key: Array("k\(sequence % 50)".utf8),
            value: Array(bytes[start..<(start + min(size, countMax))])
        )
    }
}
