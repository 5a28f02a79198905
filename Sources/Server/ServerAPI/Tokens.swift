internal import HoldfastCore
package import HoldfastTextFormats

/// The tokens that clients of the HTTP API send, each with its role.
package struct Tokens: Sendable {
    private typealias Entry = (role: Role, token: [UInt8], name: String?)

    private static let bytesMin = 16

    private let all: [Entry]

    /// Parses a token file, in which each line has a role, a token, and optionally `name=NAME` and a comment.
    ///
    /// If an invalid line contains a token from `old`, that token stays valid, so that a typo does not lock out its
    /// clients.
    ///
    /// - Returns: The tokens (nil if there are none) and the first error, which never quotes a token.
    package static func parse(_ file: TextFile, replacing old: Tokens? = nil) -> (tokens: Tokens?, fault: String?) {
        var all: [Entry] = []
        var faults: [String] = []
        for (number, line) in file.lines {
            let parts = line.split(whereSeparator: \.isWhitespace)
            // A token may begin with `#`, so only a word after the first two can start a comment.
            let words = parts.prefix(2) + parts.dropFirst(2).prefix { !$0.hasPrefix("#") }
            let name = words.count == 3 ? words[2].wholeMatch(of: /name=(.{1,64})/).map { String($0.output.1) } : nil
            guard words.count == 2 || name != nil, let role = Role(rawValue: String(words[0])) else {
                faults.append(
                    """
                    line \(number) is not 'read TOKEN', 'write TOKEN' or 'operate TOKEN', optionally followed by \
                    'name=NAME'
                    """
                )
                let mentioned = words.prefix { !$0.hasPrefix("#") }.map { Array($0.utf8) }
                all += old?.all.filter { mentioned.contains($0.token) } ?? []
                continue
            }
            let token = Array(words[1].utf8)
            guard token.count >= bytesMin, token.allSatisfy({ (0x21...0x7E).contains($0) }) else {
                faults.append(
                    """
                    the token in line \(number) must have at least \(bytesMin) printable ASCII characters; \
                    generate one with 'openssl rand -hex 32'
                    """
                )
                continue
            }
            if let fault = TextFile.decoration(of: words[1]) {
                faults.append("the token in line \(number) has \(fault)")
                continue
            }
            all.append((role, token, name))
        }
        guard !all.isEmpty else { return (nil, faults.first ?? "it has no token; add 'operate TOKEN'") }
        return (Tokens(all: all), faults.first)
    }

    /// The first token of the file, with which this process authenticates itself to other replicas.
    package var own: String { all.first.map { String(decoding: $0.token, as: UTF8.self) } ?? "" }

    /// Authenticates an `Authorization` header; a token that is listed twice gets the higher of its roles.
    package func authenticate(_ authorization: String?) -> APIRequest.Access {
        guard let given = BearerToken(authorization) else { return .missingToken }
        let found = all.filter { given.equals($0.token) }.max { $0.role < $1.role }
        return found.map { .token($0.role, name: $0.name) } ?? .unknownToken
    }
}
