// Unsafe: `curl_getdate` takes a pointer to a string, and uses it only during the call.

private import CHoldfastCurl

/// An HTTP request.
package struct CurlRequest: Sendable {
    package let method: String
    let address: String
    /// The names and values of the headers; none has a line break.
    let headers: [String: String]
    let body: [UInt8]?
    /// The response timeout, measured from the last byte that was sent; nil for no limit.
    package var silenceSecondsMax: UInt64?
    /// The size limit for a response body that the caller needs in full; nil to read at most the first 64 KiB.
    package var wholeBodyBytesMax: Int?
    /// Receives the body of a response with status 200 in pieces, and returns false to end the transfer.
    package var download: (@Sendable ([UInt8]) -> Bool)?
    /// Whether to use a new connection, because libcurl repeats a request if a reused one closes without a response.
    package var needsNewConnection = false
    /// Whether to avoid the connections of other requests, on which HTTP/2 would queue this one behind large uploads.
    package var isUrgent = false
    /// The only certificate authorities to trust, in PEM format; nil for those of the system.
    package var authority: [UInt8]?
    /// The client's certificate with its chain, and its key, in PEM format.
    package var identity: (certificate: [UInt8], key: [UInt8])?

    package init(_ method: String, _ address: String, headers: [String: String], body: [UInt8]?) {
        (self.method, self.address, self.headers, self.body) = (method, address, headers, body)
    }

    /// The name of the connection pool that this request uses.
    var pool: Substring { isUrgent ? origin + " urgent" : origin }

    /// The scheme, the host and the port of the address.
    var origin: Substring {
        var slashes = 0
        return address.prefix { character in
            if character == "/" { slashes += 1 }
            return slashes < 3 && character != "?"
        }
    }
}

/// An HTTP response.
package struct CurlResponse: Sendable {
    package internal(set) var status = 0
    /// The headers, by their names in lower case.
    package internal(set) var headers: [String: String] = [:]
    /// The body; without ``CurlRequest/wholeBodyBytesMax``, at most 64 KiB of it that arrived within five seconds.
    package internal(set) var body: [UInt8] = []
    /// Whether the body is incomplete, because the transfer failed or was cancelled after the headers had arrived.
    package internal(set) var isBroken = false

    /// Parses a header as a date, in seconds since 1970 UTC; nil if it is missing or invalid.
    package func date(_ header: String) -> Int64? {
        guard let text = headers[header] else { return nil }
        let seconds = unsafe curl_getdate(text, nil)
        return seconds == -1 ? nil : Int64(seconds)
    }
}

/// The error for a request that received no response.
package struct CurlError: Error, Sendable {
    /// The cause, in libcurl's own words if available.
    package let reason: String
    /// libcurl's general text for the cause, which names no host and no port.
    package var generalReason: String?
    /// Whether any part of the request's body was sent.
    package var isSent = false
    /// Whether the server received the request, and closed the connection without a response.
    package var isUnanswered = false
}
