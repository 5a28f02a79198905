internal import Curl
package import FoundationEssentials
internal import Holdfast

extension CurlRequest {
    /// Creates a request with the user's headers, which can replace the `type` of the body.
    init(
        _ method: String,
        _ url: URL,
        type: String,
        _ headers: [String: String],
        body: [UInt8]?
    ) throws(ReplayMisdirected) {
        if let fault = url.postFault { throw ReplayMisdirected("\(url.shown) cannot be posted to: \(fault).") }
        var all = ["Content-Type": type]
        for (name, value) in headers {
            guard HTTPHeader.isValid(name, value) else {
                throw ReplayMisdirected("A header for \(url.shown) has characters that no header may have.")
            }
            all[all.name(name)] = value
        }
        // libcurl counts the body itself.
        all[all.name("Content-Length")] = nil
        self.init(method, url.absoluteString, headers: all, body: body)
    }
}

/// Parses and checks HTTP headers in the form `Name: value`.
package enum HTTPHeader {
    /// Whether a header can have this name and this value.
    static func isValid(_ name: String, _ value: String) -> Bool {
        let isName = !name.isEmpty && name.utf8.allSatisfy { $0 > 0x20 && $0 < 0x7F && $0 != UInt8(ascii: ":") }
        return isName && value.utf8.allSatisfy { $0 >= 0x20 && $0 != 0x7F || $0 == 0x09 }
    }

    /// Parses headers, one on each line; empty lines are skipped, and the values of a repeated header are joined.
    ///
    /// - Returns: The headers, or the number of the first invalid line.
    package static func read(_ text: String) -> Result<[String: String], BadLine> {
        var headers: [String: String] = [:]
        for (index, line) in text.split(omittingEmptySubsequences: false, whereSeparator: \.isNewline).enumerated() {
            let line = line.trimmingWhitespace
            guard !line.isEmpty else { continue }
            let parts = line.split(separator: ":", maxSplits: 1, omittingEmptySubsequences: false)
            let value = parts.count == 2 ? parts[1].trimmingWhitespace : ""
            guard parts.count == 2, isValid(String(parts[0]), value) else {
                return .failure(BadLine(number: index + 1))
            }
            let name = headers.name(String(parts[0]))
            headers[name] = headers[name].map { "\($0), \(value)" } ?? value
        }
        return .success(headers)
    }

    /// The number of an invalid line; its text is left out, because it may be a secret.
    package struct BadLine: Error {
        package var number: Int
    }
}

extension [String: String] {
    /// The name under which a header is already present, in any case; otherwise `name` itself.
    package func name(_ name: String) -> String { keys.first { $0.lowercased() == name.lowercased() } ?? name }
}

extension URL {
    /// The reason why nothing can be posted to this address; nil if it is valid.
    package var postFault: String? {
        guard let scheme = scheme?.lowercased(), scheme == "http" || scheme == "https" else {
            return "it does not begin with http:// or https://"
        }
        guard let host = host(), !host.isEmpty else { return "it names no host" }
        return port.map { (1...65535).contains($0) } ?? true ? nil : "its port is invalid"
    }

    /// The address without the parts that may be secret: the user, the password, the query and the fragment.
    package var shown: String {
        guard var parts = URLComponents(url: self, resolvingAgainstBaseURL: true) else { return "the address" }
        (parts.user, parts.password, parts.fragment) = (nil, nil, nil)
        if parts.query != nil { parts.query = "..." }
        return parts.string ?? "the address"
    }
}
