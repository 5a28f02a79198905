#if Etcd
import HTTPTypes
import Hummingbird
import TextFormats

/// What a client may do; each role includes the ones before it.
enum Role: String, CaseIterable, Comparable, Sendable {
    case read, write, operate

    static func < (one: Role, other: Role) -> Bool {
        allCases.firstIndex(of: one) ?? 0 < allCases.firstIndex(of: other) ?? 0
    }
}

/// The tokens that clients of the HTTP API send, each with its role.
struct Tokens: Sendable {
    private static let bytesMin = 16

    private let all: [(role: Role, token: [UInt8])]

    /// Parses lines of a role and a token, which a comment can follow.
    ///
    /// A token of `old` that an invalid line contains stays valid: a typing error must not lock its clients out.
    ///
    /// - Returns: The tokens, nil if there are none, and the first fault, which never quotes a token.
    static func parse(_ file: TextFile, replacing old: Tokens? = nil) -> (tokens: Tokens?, fault: String?) {
        var all: [(role: Role, token: [UInt8])] = []
        var faults: [String] = []
        for (number, line) in file.lines {
            let words = line.split(whereSeparator: \.isWhitespace)
            guard words.count == 2 || words.count > 2 && words[2].hasPrefix("#"),
                let role = Role(rawValue: String(words[0]))
            else {
                faults.append("line \(number) is not 'read TOKEN', 'write TOKEN' or 'operate TOKEN'")
                let mentioned = words.prefix { !$0.hasPrefix("#") }.map { Array($0.utf8) }
                all += old?.all.filter { mentioned.contains($0.token) } ?? []
                continue
            }
            let token = Array(words[1].utf8)
            guard token.count >= bytesMin, token.allSatisfy({ (0x21...0x7E).contains($0) }) else {
                faults.append(
                    "the token in line \(number) is not \(bytesMin) or more ASCII characters; 'openssl rand -hex 32' "
                        + "makes one"
                )
                continue
            }
            all.append((role, token))
        }
        guard !all.isEmpty else { return (nil, faults.first ?? "it has no token; add 'operate TOKEN'") }
        return (Tokens(all: all), faults.first)
    }

    /// The token that this process sends to other replicas: the first one.
    var own: String { all.first.map { String(decoding: $0.token, as: UTF8.self) } ?? "" }

    /// The highest role of a token; nil if it is unknown.
    ///
    /// The time does not depend on how many characters are right.
    func role(of token: some Collection<UInt8>) -> Role? {
        var found: Role?
        for (role, known) in all {
            guard known.count == token.count else { continue }
            let difference = zip(known, token).reduce(into: 0 as UInt8) { $0 |= $1.0 ^ $1.1 }
            if difference == 0 { found = max(found ?? role, role) }
        }
        return found
    }

    private static func token(of request: APIRequest) -> Substring.UTF8View? {
        let words = (request.head.headerFields[.authorization] ?? "").split(separator: " ")
        return words.count == 2 && words[0].lowercased() == "bearer" ? words[1].utf8 : nil
    }

    /// Whether the request has a known token, whatever its role.
    func knowsSender(of request: APIRequest) -> Bool { Self.token(of: request).flatMap { role(of: $0) } != nil }

    /// Throws ``BadRequest`` if the request has no token with the necessary role.
    func check(_ request: APIRequest) throws {
        guard let needed = request.role else { return }
        guard let token = Self.token(of: request) else {
            throw BadRequest("Send a token: 'Authorization: Bearer TOKEN'.", .unauthorized, "unauthorized")
        }
        guard let role = role(of: token) else {
            throw BadRequest(
                "This replica does not know the token. Its file --http-tokens lists the valid ones.",
                .unauthorized,
                "unauthorized"
            )
        }
        guard role >= needed else {
            throw BadRequest(
                "\(request.method) \(request.path) needs a token with the role '\(needed)'; this one has '\(role)'.",
                .forbidden,
                "forbidden"
            )
        }
    }
}

extension APIRequest {
    private static let probes: Set<String> = ["/live", "/ready", "/health"]
    /// The changes that services make; operators make the others.
    private static let writes: Set<String> = ["/append", "/acknowledge", "/drain", "/heartbeat", "/lead", "/link"]

    /// The role that the request needs; nil if everyone may send it.
    fileprivate var role: Role? {
        switch method {
        // The page's files have no data; it asks for a token itself.
        case .get, .head: Self.probes.contains(path) || StatusPage.hasFile(path) ? nil : .read
        default: Self.writes.contains(path) ? .write : .operate
        }
    }
}
#endif
