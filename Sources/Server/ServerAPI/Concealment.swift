internal import FoundationEssentials
package import HTTPTransport
private import TextFormats

/// Puts the text of a configuration file back into a message, in place of what its variables have expanded to.
///
/// Messages about a setting come from many places, such as libcurl and the receiver, so they are corrected on their way
/// out. Any variable may hold a secret.
package struct Concealment: Sendable, Equatable {
    /// A shorter text is concealed only as a whole word, because it can be part of any other word by chance.
    private static let distinctiveBytesMin = 8

    /// For each text that must not be shown, what is shown instead.
    private var substitutes: [String: String] = [:]

    package init() {}

    /// Conceals the value of a variable.
    package mutating func add(_ value: String, ofVariable name: String) {
        for form in [value, printable(value)] { substitutes[form] = "${\(name)}" }
    }

    /// Conceals those parts of a URL that the file's text of it, `written`, does not contain.
    package mutating func add(_ address: HTTPAddress, writtenAs written: String) {
        guard written.contains("${"), let host = address.url.host() else { return }
        let url = address.url
        // The file's own text can have a password or a signed query too.
        let shown = written.replacing(#/://[^/]*@/#, with: "://").replacing(#/[?\#].*/#, with: "?...")
        let port = url.port.flatMap { written.contains("\(host):\($0)") ? nil : "\(host) port \($0)" }
        for case let part? in [url.shown, port, host, url.path(), url.query(), url.password()]
        where part.utf8.count > 1 && !written.contains(part) {
            substitutes[part] = substitutes[part] ?? printable(shown)
        }
    }

    /// Returns `message` without the expansions.
    package func applied(to message: String) -> String {
        guard !substitutes.isEmpty else { return message }
        let longestFirst = substitutes.sorted { $0.key.utf8.count > $1.key.utf8.count }
        var (result, rest): ([UInt8], _) = ([], Array(message.utf8)[...])
        func occurs(_ text: String.UTF8View) -> Bool {
            guard rest.starts(with: text) else { return false }
            return text.count >= Self.distinctiveBytesMin
                || !Self.isInWord(result.last) && !Self.isInWord(rest.dropFirst(text.count).first)
        }
        while !rest.isEmpty {
            if let (text, substitute) = longestFirst.first(where: { occurs($0.key.utf8) }) {
                result += substitute.utf8
                rest = rest.dropFirst(text.utf8.count)
            } else {
                result.append(rest.removeFirst())
            }
        }
        return String(decoding: result, as: UTF8.self)
    }

    private static func isInWord(_ byte: UInt8?) -> Bool {
        byte.map { Character(Unicode.Scalar($0)) }.map { $0.isASCII && ($0.isLetter || $0.isNumber) } ?? false
    }
}
