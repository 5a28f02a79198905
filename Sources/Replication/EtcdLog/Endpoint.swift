#if Etcd
private import FoundationEssentials
internal import ReplayStore

/// The host and port of one member of the etcd cluster.
struct Endpoint: Sendable, Hashable, CustomStringConvertible {
    /// The form of the host, which determines how it is resolved.
    enum Kind: Sendable, Hashable {
        case ipv4
        case ipv6
        case name
    }

    let host: String
    let port: Int
    let kind: Kind

    var description: String { kind == .ipv6 ? "[\(host)]:\(port)" : "\(host):\(port)" }

    /// Parses `host:port`, with or without `http://` or `https://` before it.
    ///
    /// An error names the endpoint by its `number`, because the text can contain a password.
    init(_ text: String, number: Int = 1, isEncrypted: Bool) throws(HoldfastError) {
        guard !text.contains("@") else {
            throw .invalid(
                field: "endpoints",
                "Endpoint \(number) has a user or a password. Give those as credentials (--user and ETCD_PASSWORD)."
            )
        }
        guard let parts = URLComponents(string: text.contains("://") ? text : "//" + text),
            let port = parts.port, (1...65_535).contains(port),
            text.wholeMatch(of: #/(https?://)?[^/]*:[0-9]+/*/#) != nil
        else {
            let cause = "has no port, or has a path or an unknown scheme"
            throw .invalid(field: "endpoints", "Endpoint \(number) \(cause). Write it as HOST:PORT.")
        }
        guard parts.scheme == nil || parts.scheme == (isEncrypted ? "https" : "http") else {
            throw .invalid(
                field: "endpoints",
                "Endpoint \(number) is \(isEncrypted ? "not " : "")encrypted, but the configuration has "
                    + "\(isEncrypted ? "" : "no ")TLS. Use https:// with TLS, and http:// without it."
            )
        }
        (host, self.port) = ((parts.host ?? "").filter { $0 != "[" && $0 != "]" }, port)
        kind = host.contains(":") ? .ipv6 : Self.isIPv4(host) ? .ipv4 : .name
        guard (1...255).contains(host.utf8.count), kind == .ipv6 || host.utf8.allSatisfy(Self.isNameCharacter) else {
            throw .invalid(field: "endpoints", "Endpoint \(number) has no valid host. Write it as HOST:PORT.")
        }
    }

    private static func isIPv4(_ host: String) -> Bool {
        let parts = host.split(separator: ".", omittingEmptySubsequences: false)
        return parts.count == 4 && parts.allSatisfy { UInt8($0) != nil }
    }

    /// Whether a host name or a member's name may contain this byte.
    static func isNameCharacter(_ byte: UInt8) -> Bool {
        switch byte {
        case UInt8(ascii: "a")...UInt8(ascii: "z"), UInt8(ascii: "A")...UInt8(ascii: "Z"),
            UInt8(ascii: "0")...UInt8(ascii: "9"), UInt8(ascii: "-"), UInt8(ascii: "."), UInt8(ascii: "_"):
            true
        default: false
        }
    }
}
#endif
