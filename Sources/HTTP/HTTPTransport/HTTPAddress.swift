package import FoundationEssentials
private import HoldfastTextFormats

/// A URL from a command line, which is sent as it was given.
///
/// If a URL has one character that is not allowed, such as the brackets in `?tags[]=eu`, `URL(string:)` also encodes
/// the percent signs of its escapes. That changes a signature in the query, so the text is kept beside the parsed form.
package struct HTTPAddress: Sendable, Equatable {
    /// Why a text is not a usable URL; the description does not repeat the text, which can contain a secret.
    package struct Fault: Error, CustomStringConvertible {
        package let description: String
    }

    package let url: URL
    /// The URL as it is sent in a request: the given text, with only its non-ASCII characters percent-encoded.
    package let text: String
    /// The text in a configuration file, if variables were expanded in it.
    package var written: String?

    /// The address for messages, without the parts that may be secret.
    package var shown: String {
        written.map { printable(Self.withoutUser($0).replacing(#/[?\#].*/#, with: "?...")) } ?? url.shown
    }

    /// Whether the host or the port may come from a variable.
    var hidesHost: Bool {
        written.map { Self.withoutUser($0).prefixMatch(of: #/\s*\w+://[^/?$]*([/?]|$)/#) == nil } ?? false
    }

    /// Removes the user and the password from a URL or from `HOST:PORT`.
    package static func withoutUser(_ text: String) -> String {
        text.replacing(#/^([^/]*://)?[^/?\#]*@/#) { $0.output.1 ?? "" }
    }

    /// The values of a parameter of the query.
    package func values(of name: String) -> [String] {
        (URLComponents(url: url, resolvingAgainstBaseURL: false)?.queryItems ?? []).filter { $0.name == name }
            .map { $0.value ?? "" }
    }

    /// The URL of a route of the node at `base`, whose own query is kept.
    package static func text(of route: String, at base: String, parameters: [String]) -> String {
        let parts = base.prefix { $0 != "#" }.split(separator: "?", maxSplits: 1).map(String.init)
        let path = String((parts.first ?? "").reversed().drop { $0 == "/" }.reversed())
        return "\(path)/\(route)?" + (parts.dropFirst() + parameters).joined(separator: "&")
    }

    /// Parses an `http` or `https` URL; whitespace around it is ignored.
    package init(_ given: String) throws(Fault) {
        let given = given.trimmingWhitespace
        guard !given.unicodeScalars.contains(where: \.isBlankOrInvisible) else {
            throw Fault(
                description: "it contains a space or an invisible character. Remove any trailing comment, and write a "
                    + "space in the URL as %20"
            )
        }
        text = given.utf8.map { $0 < 0x80 ? String(Unicode.Scalar($0)) : "%" + String($0, radix: 16, uppercase: true) }
            .joined()
        guard let url = URL(string: text) else { throw Fault(description: "it is not a valid URL") }
        if let fault = url.postFault { throw Fault(description: fault) }
        self.url = url
    }
}

extension Unicode.Scalar {
    /// Whether the character is whitespace, a control character, or a format character such as a byte order mark.
    package var isBlankOrInvisible: Bool {
        properties.isWhitespace || [.control, .format].contains(properties.generalCategory)
    }
}

extension URL {
    /// Why this URL cannot be the target of an HTTP request, such as a missing host; nil if it is valid.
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
