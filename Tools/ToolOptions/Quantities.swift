package import ArgumentParser

/// A number of bytes on the command line, such as `64MiB`, `10GB` or `4096`.
package struct ByteCount: ExpressibleByArgument, Sendable {
    package var bytes: UInt64

    package init(_ bytes: UInt64) { self.bytes = bytes }

    package var defaultValueDescription: String { bytes.isMultiple(of: 1 << 20) ? "\(bytes >> 20)MiB" : "\(bytes)" }

    package init?(argument: String) {
        let units: [(String, UInt64)] = [
            ("KiB", 1 << 10), ("MiB", 1 << 20), ("GiB", 1 << 30), ("TiB", 1 << 40), ("kB", 1000), ("KB", 1000),
            ("MB", 1_000_000), ("GB", 1_000_000_000), ("TB", 1_000_000_000_000), ("B", 1), ("", 1),
        ]
        guard let bytes = quantity(argument, units) else { return nil }
        self.bytes = bytes
    }
}

/// A duration on the command line, such as `250ms`, `30s`, `5min`, `2h` or `7d`, of at most 36,500 days.
package struct DurationArgument: ExpressibleByArgument, Sendable {
    package var milliseconds: UInt64

    package init?(argument: String) {
        let units: [(String, UInt64)] = [
            ("ms", 1), ("s", 1000), ("min", 60_000), ("m", 60_000), ("h", 3_600_000), ("d", 86_400_000),
        ]
        let most: UInt64 = 36_500 * 86_400_000
        guard let milliseconds = quantity(argument, units), milliseconds <= most else { return nil }
        self.milliseconds = milliseconds
    }
}

/// A duration that may also be given as a bare number, which is then multiplied by `unit` milliseconds.
package struct NumberOrDuration<let unit: Int>: ExpressibleByArgument, Sendable {
    package var milliseconds: Int64

    package init(milliseconds: Int64) { self.milliseconds = milliseconds }

    package init?(argument: String) {
        if let length = DurationArgument(argument: argument) {
            milliseconds = Int64(length.milliseconds)
        } else {
            guard let number = Int64(argument) else { return nil }
            milliseconds = Int64(clamping: Int128(number) * Int128(unit))
        }
    }

    package var defaultValueDescription: String {
        milliseconds.isMultiple(of: 1000) ? "\(milliseconds / 1000)s" : "\(milliseconds)ms"
    }
}

/// A whole number on the command line, 0 or greater.
package struct Count: ExpressibleByArgument, Sendable {
    package var value: UInt64

    package init?(argument: String) {
        guard let value = quantity(argument, [("", 1)]) else { return nil }
        self.value = value
    }
}

/// A limit on the command line: a value, or `none`.
package enum Limit<Value: ExpressibleByArgument & Sendable>: ExpressibleByArgument, Sendable {
    case none
    case most(Value)

    package init?(argument: String) {
        if argument == "none" {
            self = .none
        } else {
            guard let value = Value(argument: argument) else { return nil }
            self = .most(value)
        }
    }

    package var most: Value? { if case .most(let value) = self { value } else { nil } }
}

/// Parses a whole number followed by a unit; returns nil if the text is malformed or the product overflows.
///
/// An empty unit name allows a number without a unit.
private func quantity(_ text: String, _ units: [(name: String, factor: UInt64)]) -> UInt64? {
    let digits = text.prefix { $0.isASCII && $0.isNumber }
    let name = text.dropFirst(digits.count)
    guard let number = UInt64(digits), let unit = units.first(where: { $0.name == name }) else { return nil }
    let (product, overflow) = number.multipliedReportingOverflow(by: unit.factor)
    return overflow ? nil : product
}
