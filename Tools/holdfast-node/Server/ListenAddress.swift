#if Server
import ArgumentParser
import FoundationEssentials
import HTTPTransport
import HoldfastPlatform
import HoldfastTextFormats
import NIOCore

/// The address on which the HTTP API listens.
struct ListenAddress: Sendable, CustomStringConvertible {
    /// A host name or an IP address, without the brackets of IPv6.
    let host: String
    let port: UInt16

    /// Parses `HOST:PORT`; an IPv6 address has brackets.
    init(_ text: String) throws {
        let text = text.trimmingWhitespace
        guard !text.contains("@") else { throw ValidationError("HOST:PORT cannot have a user or a password.") }
        guard let parts = URLComponents(string: "//" + text), let port = parts.port.flatMap(UInt16.init(exactly:)),
            let host = parts.host?.filter({ $0 != "[" && $0 != "]" }), !host.isEmpty, text.hasSuffix(":\(port)"),
            !text.unicodeScalars.contains(where: \.isBlankOrInvisible)
        else {
            throw ValidationError(
                "'\(printable(text))' is not HOST:PORT, such as 127.0.0.1:7001, [::1]:7001 or r1.example.net:7001."
            )
        }
        (self.host, self.port) = (host, port)
    }

    /// The address as it is written in a URL.
    var description: String { host.contains(":") ? "[\(host)]:\(port)" : "\(host):\(port)" }

    /// Whether the host resolves to a loopback address, which only programs on this machine can reach.
    var isLoopback: Bool { (try? SocketAddress.makeAddressResolvingHost(host, port: Int(port)))?.isLoopback ?? false }
}

extension SocketAddress {
    var end: PeerUsers.End? { ipAddress.map { ($0, port ?? 0) } }

    var isLoopback: Bool {
        guard let address = ipAddress else { return false }
        return address == "::1" || address.hasPrefix("127.") || address.hasPrefix("::ffff:127.")
    }
}
#endif
