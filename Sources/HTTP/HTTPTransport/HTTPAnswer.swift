internal import Curl
internal import FoundationEssentials
internal import Holdfast

extension CurlAnswer {
    /// The beginning of the body, to quote in an error message.
    var excerpt: String { text(bytesMax: 500) }

    /// The body, without the line break that many servers add.
    func text(bytesMax: Int = .max) -> String {
        String(decoding: body.prefix(bytesMax), as: UTF8.self).trimmingWhitespace
    }

    /// The wait in `Retry-After`: seconds, or a date, which is compared with the answer's own `Date` if there is one.
    var retryAfterMilliseconds: Int64? {
        if let seconds = headers["retry-after"].flatMap({ UInt32($0) }) { return Int64(seconds) * 1000 }
        guard let end = date("retry-after") else { return nil }
        let now = date("date") ?? Int64(Date().timeIntervalSince1970)
        return min(max(0, end - now), Int64(UInt32.max)) * 1000
    }
}

extension RegionUnavailable {
    /// Creates the error for a request that got no answer.
    init(_ error: CurlError, from url: URL) {
        self.init("\(url.shown) gave no answer: \(error.reason)", isUnreachable: !error.isSent)
    }
}
