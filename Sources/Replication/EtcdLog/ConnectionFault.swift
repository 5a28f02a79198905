#if Etcd
internal import GRPCCore
internal import Glibc
internal import HoldfastPlatform
internal import NIOCore
internal import NIOSSL

/// A diagnosis of why a member cannot be reached, with advice for the operator.
struct ConnectionFault: Sendable {
    /// The cause, as a sentence without its full stop; it names the endpoint.
    let cause: String
    /// Advice for the operator, as a sentence that names the relevant settings or command-line options.
    let remedy: String
    /// Whether not even a TCP connection could be made, because the address is wrong or nothing responds there.
    let isUnreachable: Bool

    private static let clientPort =
        "Give the client port in the endpoints (--etcd), often 2379, and not the peer port, often 2380."

    private init(_ cause: String, _ remedy: String, isUnreachable: Bool = false) {
        (self.cause, self.remedy, self.isUnreachable) = (cause, remedy, isUnreachable)
    }

    /// Finds the cause of an error; nil if the error says nothing about the connection.
    init?(_ error: RPCError, _ endpoint: Endpoint) {
        let causes = Array(sequence(first: error as any Error) { ($0 as? RPCError)?.cause }.prefix(8))
        // In the chain of nested errors, the innermost one that is recognised is the most specific.
        guard let found = causes.compactMap({ Self.diagnose($0, endpoint) }).last else { return nil }
        self = found
    }

    private static func diagnose(_ error: any Error, _ endpoint: Endpoint) -> Self? {
        switch error {
        case let error as IOError: unreachable(error.errnoCode, endpoint)
        case ChannelError.connectTimeout: unreachable(ETIMEDOUT, endpoint)
        case let error as HostLookup.Failure:
            Self(
                "The name '\(endpoint.host)' has no address: \(error)",
                "Correct the endpoints (--etcd), or check DNS.",
                isUnreachable: true
            )
        case let error as GreetingHandler.Failure: wrongServer(error, endpoint)
        case is NIOSSLError, is NIOSSLExtraError, is BoringSSLError: diagnoseTLS("\(error)", endpoint)
        case let error as RPCError: diagnoseGRPC(error.message, endpoint)
        default: nil
        }
    }

    private static func unreachable(_ code: CInt, _ endpoint: Endpoint) -> Self? {
        switch code {
        case ECONNREFUSED:
            Self(
                "\(endpoint) refuses connections",
                "Start etcd there, or correct the endpoints (--etcd).",
                isUnreachable: true
            )
        case EHOSTUNREACH, ENETUNREACH, EHOSTDOWN, ENETDOWN, EADDRNOTAVAIL:
            Self(
                "No route leads to \(endpoint)",
                "Check the network and the machine, or correct the endpoints (--etcd).",
                isUnreachable: true
            )
        case ETIMEDOUT:
            Self(
                "\(endpoint) does not accept connections",
                "Check the machine and any firewalls, or correct the endpoints (--etcd).",
                isUnreachable: true
            )
        case EMFILE, ENFILE:
            Self(
                "No file descriptor is free for a connection to \(endpoint)",
                "Raise the limit of open files: 'ulimit -n', or LimitNOFILE= of systemd."
            )
        default: nil
        }
    }

    private static func wrongServer(_ failure: GreetingHandler.Failure, _ endpoint: Endpoint) -> Self {
        switch failure {
        case .isSilent:
            Self(
                "\(endpoint) accepts connections, but sends nothing",
                "Check this member, or the proxy in front of it."
            )
        case .speaksHTTP1:
            Self(
                "\(endpoint) answers with HTTP/1, which etcd's clients do not use",
                "Correct the endpoints (--etcd). A proxy must offer HTTP/2."
            )
        }
    }

    private static func diagnoseTLS(_ text: String, _ endpoint: Endpoint) -> Self {
        let certificate = "Set tls.certificatePath and tls.privateKeyPath (--certificate, --key) to files that etcd's "
        if text.contains("CERTIFICATE_VERIFY_FAILED") {
            return Self(
                "The certificate of \(endpoint) has expired, or the configured authority has not signed it",
                "Set tls.authorityPath (--authority) to the authority of etcd's certificates."
            )
        }
        if text.contains("failedToValidateHostname") || text.contains("unableToValidateCertificate") {
            return Self(
                "The certificate of \(endpoint) is for another name",
                "Name the members in the endpoints (--etcd) as their certificates do, or set tls.serverName."
            )
        }
        if text.contains("WRONG_VERSION_NUMBER") || text.contains("EOF during handshake") {
            return Self(
                "\(endpoint) does not speak TLS",
                "\(clientPort) If etcd has no TLS, leave out tls (--authority, --certificate, --key)."
            )
        }
        if text.contains("ALERT_CERTIFICATE_REQUIRED") || text.contains("ALERT_BAD_CERTIFICATE") {
            return Self("\(endpoint) requires a client certificate", certificate + "--trusted-ca-file has signed.")
        }
        if text.contains("_ALERT_") {
            return Self(
                "\(endpoint) refuses the client certificate",
                certificate + "--trusted-ca-file has signed. \(clientPort)"
            )
        }
        return Self("TLS with \(endpoint) fails: \(text)", "Check tls (--authority, --certificate, --key).")
    }

    /// Diagnoses an error of the gRPC library from its message, for errors that wrap no typed cause.
    private static func diagnoseGRPC(_ message: String, _ endpoint: Endpoint) -> Self? {
        if message.contains("before completing the HTTP/2 connection preface") {
            return Self(
                "\(endpoint) closes each connection at once",
                "If it expects TLS, set tls (--authority); if it does not speak TLS, leave out tls. \(clientPort) "
                    + "Otherwise check this member, or the proxy in front of it."
            )
        }
        if message.contains("HTTP Status Code") || message.contains("content-type") {
            return Self(
                "\(endpoint) is not etcd: \(message)",
                "Correct the endpoints (--etcd). A proxy must forward gRPC to a member of etcd."
            )
        }
        return nil
    }
}
#endif
