import ArgumentParser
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
            if let date = Self.dateWithoutDashes(text) {
                throw ValidationError("'\(text)' could be a date or a number. For the date, write \(date).")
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

// MARK: - Numbers

extension TypedTime {
    /// The ISO 8601 form of a number that looks like a date, such as `2026` or `202612201400`; nil for other numbers.
    private static func dateWithoutDashes(_ text: String) -> String? {
        let digits = text.compactMap(\.wholeNumberValue)
        guard digits.count == text.count, [4, 8, 12, 14].contains(digits.count) else { return nil }
        func part(_ range: Range<Int>) -> Int { digits[range].reduce(0) { $0 * 10 + $1 } }
        let year = part(0..<4)
        guard (1970..<2200).contains(year) else { return nil }
        guard digits.count > 4 else { return "\(year)-01-01" }
        guard let date = CalendarDate(year, part(4..<6), part(6..<8)) else { return nil }
        guard digits.count > 8 else { return date.text }
        let (hour, minute) = (part(8..<10), part(10..<12))
        return hour < 24 && minute < 60 ? "\(date.text)T\(twoDigits(hour)):\(twoDigits(minute))" : nil
    }
}

// MARK: - The calendar

/// A day of the Gregorian calendar.
private struct CalendarDate {
    let (year, month, day): (Int, Int, Int)

    /// Returns nil for a day that does not exist.
    init?(_ year: Int, _ month: Int, _ day: Int) {
        guard (1...12).contains(month), (1...Self.days(year, month)).contains(day) else { return nil }
        (self.year, self.month, self.day) = (year, month, day)
    }

    static func days(_ year: Int, _ month: Int) -> Int {
        let isLeap = year % 4 == 0 && (year % 100 != 0 || year % 400 == 0)
        return month == 2 ? (isLeap ? 29 : 28) : [4, 6, 9, 11].contains(month) ? 30 : 31
    }

    /// Days since the first of January 1970.
    var number: Int64 {
        // The year starts in March here, so that a leap day is its last day.
        let (year, month) = month > 2 ? (year, month - 3) : (year - 1, month + 9)
        let ofYear = (153 * month + 2) / 5 + day - 1
        return Int64(365 * year + year / 4 - year / 100 + year / 400 + ofYear - 719_468)
    }

    var text: String { "\(year)-\(twoDigits(month))-\(twoDigits(day))" }
}

private func twoDigits(_ number: Int) -> String { number < 10 ? "0\(number)" : "\(number)" }

extension TypedTime {
    /// Reads a date, with or without a time of day and a zone.
    private static func parseDate(_ text: String) throws -> (Meaning, isWholeSecond: Bool) {
        let pattern =
            #/
            ([0-9]{4})-([0-9]{2})-([0-9]{2})
            (?:[T\x20]([0-9]{2}):([0-9]{2})(?::([0-9]{2})(?:[.,]([0-9]{1,9}))?)?)?
            \x20?(Z|UTC|[+\-][0-9]{2}(?::?[0-9]{2})?)?
            /#
        guard let parts = text.wholeMatch(of: pattern)?.output else { throw refusal(text) }
        func number(_ part: Substring?) -> Int { part.flatMap { Int($0) } ?? 0 }
        let (year, month, day) = (number(parts.1), number(parts.2), number(parts.3))
        guard let date = CalendarDate(year, month, day) else {
            guard (1...12).contains(month) else {
                throw ValidationError("'\(text)' is not a valid date: month \(month) does not exist.")
            }
            let last = "\(year)-\(twoDigits(month))-\(twoDigits(CalendarDate.days(year, month)))"
            throw ValidationError("'\(text)' is not a valid date: the last day of that month is \(last).")
        }
        let (hour, minute, second) = (number(parts.4), number(parts.5), number(parts.6))
        guard hour < 24, minute < 60, second < 60 else {
            throw ValidationError("'\(text)' has no valid time of day: the range is 00:00:00 to 23:59:59.")
        }
        let fraction = (parts.7.map(String.init) ?? "") + "000"
        let zone = try offsetMinutes(parts.8, text)
        let minutes = date.number * 1440 + Int64(hour * 60 + minute - zone)
        let milliseconds = (minutes * 60 + Int64(second)) * 1000 + Int64(number(fraction.prefix(3)))
        return (.point(Timestamp(milliseconds: milliseconds)), parts.7 == nil)
    }

    /// How far a zone is ahead of UTC, in minutes.
    private static func offsetMinutes(_ zone: Substring?, _ text: String) throws -> Int {
        guard let zone, let sign = zone.first, sign == "+" || sign == "-" else { return 0 }
        let digits = zone.dropFirst().filter(\.isNumber)
        let (hours, minutes) = (Int(digits.prefix(2)) ?? 0, Int(digits.dropFirst(2)) ?? 0)
        guard hours <= 14, minutes < 60 else {
            throw ValidationError("'\(text)' has no valid time zone: the range is -12:00 to +14:00, or Z for UTC.")
        }
        return (hours * 60 + minutes) * (sign == "-" ? -1 : 1)
    }

    /// The error for a text that is not a time, with the correct way to write it.
    private static func refusal(_ text: String) -> ValidationError {
        let parts = text.split(omittingEmptySubsequences: false) { "/.-".contains($0) }.map { Int($0) ?? 0 }
        guard parts.count == 3 else { return ValidationError("'\(text)' is not a time. Write \(help).") }
        // Either the year comes first, or the day and the month come first in European or American order.
        let dates =
            parts[0] > 31
            ? [CalendarDate(parts[0], parts[1], parts[2])]
            : [CalendarDate(parts[2], parts[1], parts[0]), CalendarDate(parts[2], parts[0], parts[1])]
        let known = Set(dates.compactMap { $0 }.filter { $0.year >= 1000 }.map(\.text)).sorted()
        guard !known.isEmpty else { return ValidationError("'\(text)' is not a time. Write \(help).") }
        return ValidationError(
            "'\(text)' \(known.count > 1 ? "could be two dates" : "is not a valid way to write a date"). "
                + "Write \(known.joined(separator: " or "))."
        )
    }
}
