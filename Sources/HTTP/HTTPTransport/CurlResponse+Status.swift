internal import FoundationEssentials
internal import HoldfastCore
internal import HoldfastCurl
internal import HoldfastTextFormats

extension CurlResponse {
    static let excerptBytes = 500

    /// The beginning of the body, to quote in an error message.
    var excerpt: String { text(bytesMax: Self.excerptBytes) }

    /// Whether the receiver says that it lacks the write which the request has named.
    func reportsMissing(_ confirmed: WriteIdentity?) -> Bool {
        confirmed != nil && headers[DeliveryHeader.missing.lowercased()] == confirmed?.text
    }

    /// The highest epoch that the receiver has seen, if it says so.
    var epoch: UInt64? { headers[DeliveryHeader.epoch.lowercased()].flatMap { UInt64($0) } }

    /// The body, without the line break that many servers add.
    func text(bytesMax: Int = .max) -> String {
        String(decoding: body.prefix(bytesMax), as: UTF8.self).trimmingWhitespace
    }

    var isWebPage: Bool { headers["content-type"]?.lowercased().contains("html") ?? false }

    /// Whether the status is a success, but the body is a web page, such as that of a proxy during maintenance.
    ///
    /// The type alone does not tell, because many frameworks give it to every text.
    var isPageInsteadOfReceiver: Bool {
        (200..<300).contains(status) && isWebPage && excerpt.drop { $0 == "\u{FEFF}" || $0.isWhitespace }.first == "<"
    }

    /// Whether the status is one that a load balancer, gateway or CDN returns when its upstream server is unavailable.
    ///
    /// 421 means that the connection leads to another server, and 499, 598 and 599 that the proxy has given up. Nearly
    /// all proxies use 502 to 504; Cloudflare and some others use 520 to 530.
    var isGatewayError: Bool {
        switch status {
        case 421, 499, 502...504, 520...530, 598, 599: true
        default: false
        }
    }

    /// Whether the region temporarily cannot accept any batch.
    ///
    /// Besides gateway errors, these are 408 (request timeout), 425 (too early), 429 (too many requests), 507
    /// (insufficient storage) and 509 (bandwidth limit exceeded).
    var isTemporaryError: Bool { isGatewayError || [408, 425, 429, 507, 509].contains(status) }

    /// Whether firewalls use this status for a body that is too large, or proxies for one that takes too long.
    var mayConcernSize: Bool {
        switch status {
        case 403, 406, 408, 413, 499, 504, 524, 598: true
        default: false
        }
    }

    /// A description of the misconfiguration that this response indicates, such as rejected credentials.
    ///
    /// Such a response does not count against any write. The value is nil for all other responses.
    var configurationError: String? {
        switch status {
        case 401...403: "The server rejected the credentials: check the token and the client certificate"
        case 407, 511: "A proxy rejected the credentials: check http_proxy and https_proxy"
        case 404, 405, 410, 414, 501:
            "The server does not accept POST at this URL: check the path and any proxy's routes"
        case 406, 411, 415, 417, 431, 494: "The server rejected the request headers: check them"
        case 426, 497, 505: "The server needs another protocol: check the URL's scheme and port"
        case 508: "The URL leads into a loop: set it to the receiver that applies the region's writes"
        case 495, 496: "The server needs a valid client certificate"
        // nginx reports its codes 494 to 497 as 400, with these phrases in its error page. The last phrase is that of
        // Go's HTTP server.
        case 400 where excerpt.contains("SSL certificate") && excerpt.contains("<center>"):
            "The server needs a valid client certificate"
        case 400 where excerpt.contains("Request Header Or Cookie Too Large"):
            "The server rejected the request headers: check them"
        case 400 where excerpt.contains("sent to HTTPS port") || excerpt.contains("request to an HTTPS server"):
            "The server needs TLS: use https:// instead of http://"
        default: nil
        }
    }

    /// The delay in `Retry-After`, given as seconds or as a date; a date is relative to the response's `Date`, if any.
    var retryAfterMilliseconds: Int64? {
        if let seconds = headers["retry-after"].flatMap({ UInt32($0) }) { return Int64(seconds) * 1000 }
        guard let end = date("retry-after") else { return nil }
        let now = date("date") ?? Int64(Date().timeIntervalSince1970)
        return min(max(0, end - now), Int64(UInt32.max)) * 1000
    }
}

extension RegionUnavailable {
    /// Creates the error for a response with a temporary error.
    init(_ description: String, _ response: CurlResponse) {
        // A 429 signals overload even without `Retry-After`.
        self.init(own: description)
        retryAfterMilliseconds = response.retryAfterMilliseconds ?? (response.status == 429 ? 0 : nil)
        mayBeLimit = response.status == 503
    }

    /// Creates the error for a redirect or a ``CurlResponse/configurationError``, neither of which is due to the load.
    init(denial description: String, quoting quote: String = "", _ response: CurlResponse) {
        self.init(own: description, quoting: quote, isUnreachable: true)
        retryAfterMilliseconds = response.retryAfterMilliseconds
        isDenied = true
    }

    /// Creates the error for a request that got no response.
    init(_ error: CurlError, from address: String, hidingHost: Bool = false) {
        let reason = hidingHost ? error.generalReason ?? error.reason : error.reason
        self.init(own: "\(address) did not respond: \(reason)", isUnreachable: !error.isSent)
    }

    /// Creates the error for a request that was not sent, because a file of headers or certificates is invalid.
    init(_ fault: TextFile.Fault) { self.init(own: fault.description, isUnreachable: true) }
}
