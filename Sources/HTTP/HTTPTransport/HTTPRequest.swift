internal import FoundationEssentials
internal import HoldfastCore
internal import HoldfastCurl
package import HoldfastTextFormats

extension CurlRequest {
    /// Creates a request with the user's `headers`; `type` is the `Content-Type` unless those headers set one.
    ///
    /// `text`: The URL as it is sent, if that differs from `url`.
    ///
    /// - Throws: `ReplayMisdirected` for an invalid URL or header, and `RegionUnavailable` for invalid TLS settings.
    init(
        _ method: String,
        _ url: URL,
        as text: String? = nil,
        type: String,
        headers: [String: String],
        tls: HTTPClientTLS,
        body: [UInt8]?
    ) throws {
        if let fault = url.postFault { throw ReplayMisdirected(own: "\(url.shown) cannot be posted to: \(fault).") }
        var all = ["Content-Type": type]
        for (name, value) in headers {
            guard HTTPHeader.isValid(name, value) else {
                throw ReplayMisdirected(own: "A header for \(url.shown) has characters that no header may have.")
            }
            all[all.name(name)] = value
        }
        if tls.authorityPath != nil, url.scheme?.lowercased() != "https", all[all.name("Authorization")] != nil {
            throw RegionUnavailable(TextFile.Fault("\(url.shown) cannot be used: \(HTTPClientTLS.plainTokenFault)"))
        }
        // libcurl sets Content-Length itself.
        all[all.name("Content-Length")] = nil
        self.init(method, text ?? url.absoluteString, headers: all, body: body)
        do throws(TextFile.Fault) { (authority, identity) = try tls.read() } catch { throw RegionUnavailable(error) }
    }
}

extension HTTPClientTLS {
    /// Why a client that has a certificate authority and a token refuses a URL without TLS.
    package static let plainTokenFault =
        "a certificate authority is set, but http:// would send the token unencrypted. Use https://, or remove the authority"
}

/// Parses and checks HTTP headers in the form `Name: value`.
package enum HTTPHeader {
    /// Whether a header can have this name and this value.
    package static func isValid(_ name: String, _ value: String) -> Bool {
        let isName = !name.isEmpty && name.utf8.allSatisfy { $0 > 0x20 && $0 < 0x7F && $0 != UInt8(ascii: ":") }
        return isName && value.utf8.allSatisfy { $0 >= 0x20 && $0 != 0x7F || $0 == 0x09 }
    }

    /// Parses headers, one on each line; the values of a repeated header are joined.
    ///
    /// `source`: The origin of the text, such as a file name, for the error message. The message never quotes the
    /// invalid line, which may contain a secret.
    package static func parse(_ file: TextFile, from source: String) throws(TextFile.Fault) -> [String: String] {
        var headers: [String: String] = [:]
        for (number, line) in file.lines {
            let parts = line.split(separator: ":", maxSplits: 1, omittingEmptySubsequences: false)
            let value = parts.count == 2 ? parts[1].trimmingWhitespace : ""
            guard parts.count == 2, isValid(String(parts[0]), value) else {
                throw TextFile.Fault("Line \(number) of \(source) is not a header of the form 'Name: value'")
            }
            if let fault = TextFile.decoration(of: value) {
                throw TextFile.Fault("The value in line \(number) of \(source) has \(fault)")
            }
            let name = headers.name(String(parts[0]))
            headers[name] = headers[name].map { "\($0), \(value)" } ?? value
        }
        return headers
    }
}

extension [String: String] {
    /// Returns the key that equals `name` when letter case is ignored, or `name` itself if there is no such header.
    func name(_ name: String) -> String { keys.first { $0.lowercased() == name.lowercased() } ?? name }
}
