internal import Curl
internal import FoundationEssentials
internal import Holdfast
internal import TextFormats

extension CurlResponse {
    /// The beginning of the body, to quote in an error message.
    var excerpt: String { text(bytesMax: 500) }

    /// The body, without the line break that many servers add.
    func text(bytesMax: Int = .max) -> String {
        String(decoding: body.prefix(bytesMax), as: UTF8.self).trimmingWhitespace
    }

    /// Whether a load balancer, a gateway or a content delivery network gives this answer when the server behind it is
    /// away.
    ///
    /// 421: the connection leads to another server. 499, 598 and 599: the proxy has given up. 502 to 504: nearly all.
    /// 520 to 530: Cloudflare, and some others.
    var isGatewayError: Bool {
        switch status {
        case 421, 499, 502...504, 520...530, 598, 599: true
        default: false
        }
    }

    /// Whether the region cannot take any batch now.
    ///
    /// 408: the request came too slowly. 425: it came too early. 429: too many came. 507: the disk is full. 509: the
    /// volume of the contract is used up.
    var isTemporaryError: Bool { isGatewayError || [408, 425, 429, 507, 509].contains(status) }

    /// The cause of a response that every request would get, whatever writes it has; nil for other responses.
    var configurationError: String? {
        switch status {
        case 401...403: "The server refuses the credentials: check the token and the client certificate"
        case 407, 511: "A proxy refuses the credentials: check http_proxy and https_proxy"
        case 404, 405, 410, 414, 501: "The server takes no POST at this URL: check its path, and the routes of a proxy"
        case 406, 411, 415, 417, 431, 494: "The server refuses the headers of the request: check them"
        case 426, 497, 505: "The server needs another protocol: check the URL's scheme and port"
        case 495, 496: "The server needs a valid client certificate"
        // nginx sends its codes 494 to 497 as 400, with these words in its error page. Go's server has the last ones.
        case 400 where excerpt.contains("SSL certificate") && excerpt.contains("<center>"):
            "The server needs a valid client certificate"
        case 400 where excerpt.contains("Request Header Or Cookie Too Large"):
            "The server refuses the headers of the request: check them"
        case 400 where excerpt.contains("sent to HTTPS port") || excerpt.contains("request to an HTTPS server"):
            "The server needs TLS: use https:// instead of http://"
        default: nil
        }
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

    /// Creates the error for a request that was not sent, because a file of headers or certificates is invalid.
    init(_ fault: TextFile.Fault) { self.init(fault.description, isUnreachable: true) }
}
