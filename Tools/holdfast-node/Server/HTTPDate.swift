#if Server
import Foundation
import HoldfastPlatform

/// The current time as the value of the header `Date` (RFC 9110, section 5.6.7).
///
/// Foundation's formatter for this form is not used, because it needs ICU.
enum HTTPDate {
    private static let days = ["Sun", "Mon", "Tue", "Wed", "Thu", "Fri", "Sat"]
    private static let months = ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"]
    private static let last = Lock((second: Int64(0), text: ""))

    /// The text is formatted only once a second.
    static var now: String {
        let second = System.wallMilliseconds / 1000
        return last.withLock { last in
            if last.second != second { last = (second, text(of: Date(timeIntervalSince1970: Double(second)))) }
            return last.text
        }
    }

    private static func text(of date: Date) -> String {
        var calendar = Calendar(identifier: .gregorian)
        calendar.timeZone = .gmt
        func number(_ part: Calendar.Component) -> Int { calendar.component(part, from: date) }
        func padded(_ part: Calendar.Component) -> String { (number(part) < 10 ? "0" : "") + String(number(part)) }
        return "\(days[number(.weekday) - 1]), \(padded(.day)) \(months[number(.month) - 1]) \(number(.year)) "
            + "\(padded(.hour)):\(padded(.minute)):\(padded(.second)) GMT"
    }
}
#endif
