/// An integer in any notation that other programs produce, such as `7`, `7.0` or `7e2`.
struct WholeNumber {
    var isNegative = false
    var magnitude: UInt64 = 0

    /// Why a number is not accepted.
    enum Fault: Error {
        case noNumber, fraction, rounded, tooLarge
    }

    /// The bound 2^53, above which a `Double` cannot represent every integer, so that a number may have been rounded.
    private static let exactEnd: UInt64 = 1 << 53

    /// The number with its sign; nil if that does not fit into 64 bits.
    var signed: Int64? {
        isNegative ? Int64(exactly: -Int128(magnitude)) : Int64(exactly: magnitude)
    }
}

extension WholeNumber {
    /// Parses a number, which can come from a string, because CSV converters often quote all values.
    init(_ text: Span<UInt8>) throws(Fault) {
        var index = 0
        if text.count > 0, text[0] == UInt8(ascii: "-") {
            isNegative = true
            index = 1
        }
        let start = index
        while index < text.count, let digit = Self.digit(text[index]) {
            let (tens, overflow) = magnitude.multipliedReportingOverflow(by: 10)
            let (sum, carry) = tens.addingReportingOverflow(digit)
            guard !overflow, !carry else { throw Self.isWhole(text, from: start) ? .tooLarge : .rounded }
            magnitude = sum
            index += 1
        }
        guard index > start else { throw .noNumber }
        if index < text.count { try readDouble(text, from: start) }
    }

    private static func digit(_ byte: UInt8) -> UInt64? {
        byte >= UInt8(ascii: "0") && byte <= UInt8(ascii: "9") ? UInt64(byte - UInt8(ascii: "0")) : nil
    }

    private static func isWhole(_ text: Span<UInt8>, from start: Int) -> Bool {
        (start..<text.count).allSatisfy { digit(text[$0]) != nil }
    }

    /// Parses a number with a decimal point or an exponent.
    private mutating func readDouble(_ text: Span<UInt8>, from start: Int) throws(Fault) {
        magnitude = 0
        // Zeros are only counted until a non-zero digit follows, so that trailing zeros cannot overflow `magnitude`.
        var (zeros, written, decimals): (Int, Int, Int) = (0, 0, 0)
        var (hasPoint, isLong) = (false, false)
        var index = start
        while index < text.count {
            if let digit = Self.digit(text[index]) {
                decimals += hasPoint ? 1 : 0
                written += magnitude > 0 || digit > 0 ? 1 : 0
                if digit == 0 {
                    zeros += magnitude > 0 ? 1 : 0
                } else {
                    let next = isLong ? nil : Self.shifted(magnitude, by: zeros + 1)
                    magnitude = (next ?? magnitude) + digit
                    isLong = next == nil
                    zeros = 0
                }
            } else {
                guard text[index] == UInt8(ascii: "."), !hasPoint else { break }
                hasPoint = true
            }
            index += 1
        }
        guard !hasPoint || decimals > 0 else { throw .noNumber }
        let (exponent, hasPlus) = try Self.exponent(text, from: index)
        guard magnitude > 0 else { return }
        let missing = exponent - decimals
        guard missing + zeros >= 0 else { throw .fraction }
        // Spreadsheets and printf round long numbers, for example to 1.79774E+12, so the last digits are lost.
        guard !hasPlus || missing <= 0 || !(3...7).contains(written) else { throw .rounded }
        guard !isLong, let value = Self.shifted(magnitude, by: missing + zeros) else { throw .rounded }
        magnitude = value
    }

    /// `value` times ten to the power of `zeros`; nil if a `Double` might not represent the result exactly.
    private static func shifted(_ value: UInt64, by zeros: Int) -> UInt64? {
        var value = value
        for _ in 0..<min(zeros, 20) where value > 0 {
            value *= 10
            guard value < exactEnd else { return nil }
        }
        return value < exactEnd ? value : nil
    }

    /// The exponent, and whether it has a plus sign, as spreadsheets write it.
    private static func exponent(_ text: Span<UInt8>, from start: Int) throws(Fault) -> (Int, Bool) {
        guard start < text.count else { return (0, false) }
        var index = start + 1
        guard text[start] | 0x20 == UInt8(ascii: "e"), index < text.count else { throw .noNumber }
        let sign = text[index]
        if sign == UInt8(ascii: "+") || sign == UInt8(ascii: "-") { index += 1 }
        guard index < text.count else { throw .noNumber }
        var exponent = 0
        while index < text.count {
            guard let digit = digit(text[index]) else { throw .noNumber }
            exponent = min(exponent * 10 + Int(digit), 1 << 40)
            index += 1
        }
        return (sign == UInt8(ascii: "-") ? -exponent : exponent, sign == UInt8(ascii: "+"))
    }
}
