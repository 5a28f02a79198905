import ArgumentParser
import FoundationEssentials
import HoldfastCore
import HoldfastTextFormats
import HoldfastToolOptions

/// A time on the command line: a point in time, or a duration before or after the present.
struct TypedTime: Sendable, Hashable {
    enum Meaning: Sendable, Hashable {
        case point(Timestamp)
        /// A duration before or after the present, in milliseconds.
        case distance(Int64)
    }

    let text: String
    let meaning: Meaning
    /// Whether the time has no fraction of a second, like the times that the tool prints.
    private(set) var isWholeSecond = false
    /// Whether the text is a number of milliseconds since 1970.
    ///
    /// For every other form, the tool prints the time that it has understood, so that the operator can check it.
    private(set) var isPlain = false

    /// The accepted forms, for the help text of an option.
    static let help = """
        a duration such as 90min or 7d, a date or a time such as 2026-12-20 or 2026-12-20T14:00 (UTC, unless it ends \
        in a zone such as +01:00), or seconds or milliseconds since 1970
        """

    /// Parses `text`; throws a `ValidationError` that says what to write instead.
    init(_ text: String) throws {
        self.text = text
        if let length = DurationArgument(argument: text) {
            meaning = .distance(Int64(clamping: length.milliseconds))
        } else if let number = Int64(text) {
            if text.wholeMatch(of: /(19|20|21)[0-9]{2}([0-9]{4}([0-9]{4}([0-9]{2})?)?)?/) != nil {
                throw ValidationError("'\(text)' could be a date or a number. Write a date like 2026-12-20T14:00.")
            }
            // The unit follows from the number of digits: today's times have 10 in seconds, 13 in milliseconds, 16 in
            // microseconds and 19 in nanoseconds.
            let milliseconds: Int64
            switch number.magnitude {
            case ..<100_000_000_000: (milliseconds, isWholeSecond) = (number * 1000, true)
            case ..<1_000_000_000_000_000: (milliseconds, isPlain) = (number, true)
            case ..<1_000_000_000_000_000_000: milliseconds = number / 1000
            default: milliseconds = number / 1_000_000
            }
            meaning = .point(Timestamp(milliseconds: milliseconds))
        } else {
            (meaning, isWholeSecond) = try Self.parseDate(text)
        }
    }

    /// The point in time, where a duration counts back from `now`.
    func before(_ now: Timestamp) -> Timestamp { time(from: now, isBack: true) }

    /// The point in time, where a duration counts forward from `now`.
    func after(_ now: Timestamp) -> Timestamp { time(from: now) }

    private func time(from now: Timestamp, isBack: Bool = false) -> Timestamp {
        switch meaning {
        case .point(let time): time
        case .distance(let milliseconds): now.advanced(by: isBack ? -milliseconds : milliseconds)
        }
    }

    /// Prints on standard error the absolute `time` that the value of `option` was interpreted as.
    func explain(_ option: String, as time: Timestamp) {
        guard !isPlain else { return }
        errorOutput("holdfast: \(option) \(printable(shellQuoted(text))) means \(timeText(time)).")
    }
}

extension TypedTime {
    /// Reads a date, with or without a time of day and a zone.
    ///
    /// Foundation's parser for ISO 8601 refuses a time without seconds, and accepts 30 February.
    private static func parseDate(_ text: String) throws -> (Meaning, isWholeSecond: Bool) {
        let pattern =
            #/
            ([0-9]{4})-([0-9]{2})-([0-9]{2})
            (?:[T\x20]([0-9]{2}):([0-9]{2})(?::([0-9]{2})(?:[.,]([0-9]{1,9}))?)?)?
            \x20?(?:Z|UTC|([+\-])(0[0-9]|1[0-4])(?::?([0-5][0-9]))?)?
            /#
        guard let parts = text.wholeMatch(of: pattern)?.output else {
            throw ValidationError("'\(text)' is not a time. Write \(help).")
        }
        func number(_ part: Substring?) -> Int { part.flatMap { Int($0) } ?? 0 }
        var calendar = Calendar(identifier: .gregorian)
        calendar.timeZone = .gmt
        var components = DateComponents(year: number(parts.1), month: number(parts.2), day: number(parts.3))
        (components.hour, components.minute, components.second) = (number(parts.4), number(parts.5), number(parts.6))
        guard components.isValidDate(in: calendar), let date = calendar.date(from: components) else {
            throw ValidationError("'\(text)' is not a valid time: that day or that time of day does not exist.")
        }
        let zoneMinutes = (number(parts.9) * 60 + number(parts.10)) * (parts.8 == "-" ? -1 : 1)
        let seconds = Int64(date.timeIntervalSince1970) - Int64(60 * zoneMinutes)
        let fraction = number(((parts.7 ?? "") + "000").prefix(3))
        return (.point(Timestamp(milliseconds: seconds * 1000 + Int64(fraction))), parts.7 == nil)
    }
}
