#if Etcd
import HTTPTypes
import Hummingbird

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

    /// Parses lines of a role and a token; empty lines, and those that begin with `#`, are ignored.
    ///
    /// The errors never contain a token.
    init(parsing text: String) throws(Credentials.Fault) {
        var all: [(role: Role, token: [UInt8])] = []
        for (number, line) in text.split(separator: "\n", omittingEmptySubsequences: false).enumerated() {
            let words = line.split(whereSeparator: \.isWhitespace)
            guard let first = words.first, !first.hasPrefix("#") else { continue }
            guard words.count == 2, let role = Role(rawValue: String(first)) else {
                throw Credentials.Fault("line \(number + 1) is not 'read TOKEN', 'write TOKEN' or 'operate TOKEN'")
            }
            let token = Array(words[1].utf8)
            guard token.count >= Self.bytesMin, token.allSatisfy({ (0x21...0x7E).contains($0) }) else {
                throw Credentials.Fault(
                    "the token in line \(number + 1) is not \(Self.bytesMin) or more ASCII characters; "
                        + "'openssl rand -hex 32' makes one"
                )
            }
            all.append((role, token))
        }
        guard !all.isEmpty else { throw Credentials.Fault("it has no token; add 'operate TOKEN'") }
        self.all = all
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

    /// Throws ``BadRequest`` if the request has no token with the necessary role.
    func check(_ request: APIRequest) throws {
        guard let needed = request.role else { return }
        let words = (request.head.headerFields[.authorization] ?? "").split(separator: " ")
        guard words.count == 2, words[0].lowercased() == "bearer" else {
            throw BadRequest("Send a token: 'Authorization: Bearer TOKEN'.", .unauthorized, "unauthorized")
        }
        guard let role = role(of: words[1].utf8) else {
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
