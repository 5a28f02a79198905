#if Server
import ArgumentParser
import Foundation
import HTTPTransport
import HoldfastPlatform
import HoldfastTextFormats
import HoldfastToolOptions
import NIOCore

/// The options that authenticate and limit the clients of the HTTP API.
struct ClientOptions: ParsableArguments {
    @Option(
        name: .customLong("http-clients"),
        help: "Require client certificates that are signed by the certificate authority in this PEM file."
    )
    var authority: String?
    @Flag(
        help: """
            Without tokens or client certificates, let everybody who can connect read and change everything. \
            Otherwise such a node listens only on loopback, and serves only its own user and root.
            """
    )
    var allowAnonymous = false
    @Option(name: .customLong("http-connections"), help: "The maximum number of open connections to the HTTP API.")
    var connections = APILimits().connections
    @Option(
        name: .customLong("http-bodies"),
        help: "The maximum total size of the requests and responses in memory; responses get at most half of it."
    )
    var bodyBytes = ByteCount(UInt64(APILimits().bodyBytes))
    @Option(
        name: .customLong("http-stall"),
        help: "Reject a request if no data arrives for this long. A bare number means seconds."
    )
    var stall = NumberOrDuration<1000>(milliseconds: Int64(APILimits().stallSeconds) * 1000)
    @Option(
        name: .customLong("http-idle"),
        help: "Close a connection whose client neither sends nor reads for this long. A bare number means seconds."
    )
    var idle = NumberOrDuration<1000>(milliseconds: Int64(APILimits().idleSeconds) * 1000)
    @Option(
        name: .customLong("http-threads"),
        help: "The number of threads that serve connections (default: half of the processors, at most 8)."
    )
    var threads: Int?
    @Option(
        help: """
            After SIGTERM, go on serving for this long, so that a load balancer can notice that /ready fails. If \
            nothing checks /ready, the delay ends once requests stop arriving. A bare number means seconds.
            """
    )
    var shutdownDelay = NumberOrDuration<1000>(milliseconds: 3000)

    func validate() throws {
        guard connections > 0, bodyBytes.bytes > 0, stall.milliseconds > 0, idle.milliseconds > 0 else {
            throw ValidationError(
                "--http-connections, --http-bodies, --http-idle and --http-stall must be greater than 0."
            )
        }
        guard (1...64).contains(threadCount) else { throw ValidationError("--http-threads must be from 1 to 64.") }
        guard (0...3_600_000).contains(shutdownDelay.milliseconds) else {
            throw ValidationError("--shutdown-delay must be from 0 to one hour.")
        }
    }

    /// By default, half of the processors are left to the store, the deliveries and large requests.
    var threadCount: Int { threads ?? max(1, min(8, NIOCore.System.coreCount / 2)) }

    var limits: APILimits {
        func seconds(_ time: NumberOrDuration<1000>) -> Int { Int(Int32(clamping: (time.milliseconds - 1) / 1000 + 1)) }
        return APILimits(
            connections: connections,
            bodyBytes: Int(clamping: bodyBytes.bytes),
            stallSeconds: seconds(stall),
            idleSeconds: seconds(idle)
        )
    }
}

/// The address, credentials and limits with which a node serves its HTTP API.
struct APIEndpoint: Sendable {
    let address: ListenAddress
    /// The base URL at which other replicas reach this node's HTTP API.
    let base: String
    let credentials: Credentials
    let limits: APILimits
    /// A warning if the API listens beyond loopback without both TLS and authentication; nil otherwise.
    let exposure: String?
    /// Identifies the clients if only this process's user and root may use the API; nil otherwise.
    let peerUsers: PeerUsers?

    /// Parses the listen address, and loads the certificates and tokens.
    ///
    /// `advertise` is the URL or `HOST:PORT` at which other machines reach the node; nil means the listen address.
    init(_ listen: String, advertise: String?, isReplica: Bool, _ options: CredentialOptions, _ clients: ClientOptions)
        throws
    {
        address = try ListenAddress(listen)
        let isEncrypted = options.certificate != nil
        base = try Self.base(advertise ?? "\(address)", isEncrypted ? "https" : "http")
        do {
            let host = URL(string: base).map(ListenAddress.host(of:)) ?? address.host
            credentials = try Credentials(options, clients: clients.authority, servingAs: host, hasPeers: isReplica)
        } catch {
            throw ValidationError("\(error)")
        }
        guard !isReplica || !credentials.hasAuthority || credentials.tokens == nil || base.hasPrefix("https:") else {
            throw ValidationError(
                "With --http-authority, the other replicas send no token to \(base). Add --http-certificate and "
                    + "--http-key, or omit --http-authority."
            )
        }
        limits = clients.limits
        let isGuarded = credentials.tokens != nil || credentials.needsCertificates
        exposure = address.isLoopback ? nil : Self.exposure(isEncrypted, isGuarded)
        peerUsers = isGuarded || clients.allowAnonymous ? nil : try Self.peerUsers(for: address)
    }

    private static func peerUsers(for address: ListenAddress) throws -> PeerUsers {
        let remedy = """
            Add --http-tokens FILE, and create that file with: \
            (umask 077; echo "operate $(openssl rand -hex 32)" >FILE). \
            The node's user must be able to read it, and replicas need the same one. \
            If only trusted clients can connect, add --allow-anonymous instead.
            """
        guard address.isLoopback else {
            throw ValidationError(
                "\(address) is not a loopback address, so other machines could read and remove all writes. \(remedy)"
            )
        }
        if let user = PeerUsers.ambiguousUser {
            throw ValidationError(
                "In this user namespace, every user without a mapping appears as user \(user), so the node cannot "
                    + "tell its own user from the others, unless it runs as a different one. \(remedy)"
            )
        }
        do throws(SystemError) { return try PeerUsers() } catch {
            throw ValidationError(
                "This system does not tell which user a client is (sock_diag: \(errorText(error.number))). \(remedy)"
            )
        }
    }

    static func exposure(_ isEncrypted: Bool, _ isGuarded: Bool) -> String? {
        switch (isEncrypted, isGuarded) {
        case (true, true): nil
        case (false, true): "It has no TLS: anyone who can capture network traffic can read the tokens and all writes."
        case (true, false): "It needs no token: everyone who reaches it can read and change everything."
        case (false, false):
            "It has no TLS and needs no token: everyone who reaches it can read and change everything."
        }
    }

    private static func base(_ text: String, _ scheme: String) throws -> String {
        guard text.contains("://") else { return "\(scheme)://\(try ListenAddress(text))" }
        do throws(HTTPAddress.Fault) {
            return HTTPAddress.withoutUser(try HTTPAddress(text).text).withoutFinalSlashes
        } catch {
            throw ValidationError("--advertise is not a usable URL: \(error).")
        }
    }

    /// The host names of the listen address and the advertised URL.
    var names: [String] { [address.host, URL(string: base).map { ListenAddress.host(of: $0) } ?? ""] }
}

extension String {
    var withoutFinalSlashes: String { String(reversed().drop { $0 == "/" }.reversed()) }
}
#endif
