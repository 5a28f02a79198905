#if Server
import ArgumentParser
import Foundation
import HTTPTransport
import TextFormats
import ToolOptions

/// The options that authenticate and limit the clients of the HTTP API.
struct ClientOptions: ParsableArguments {
    @Option(
        name: .customLong("http-clients"),
        help: "Require client certificates that are signed by the certificate authority in this PEM file."
    )
    var authority: String?
    @Option(name: .customLong("http-connections"), help: "The maximum number of open connections to the HTTP API.")
    var connections = APILimits().connections
    @Option(
        name: .customLong("http-bodies"),
        help: "The maximum total size of the request bodies that are held in memory."
    )
    var bodyBytes = ByteCount(UInt64(APILimits().bodyBytes))
    @Option(
        name: .customLong("http-stall"),
        help: "Reject a request if no data arrives for this long. A bare number means seconds."
    )
    var stall = NumberOrDuration<1000>(milliseconds: Int64(APILimits().stallSeconds) * 1000)

    func validate() throws {
        guard connections > 0, bodyBytes.bytes > 0, stall.milliseconds > 0 else {
            throw ValidationError("--http-connections, --http-bodies and --http-stall must be greater than 0.")
        }
    }

    var limits: APILimits {
        let seconds = Int((stall.milliseconds - 1) / 1000 + 1)
        return APILimits(connections: connections, bodyBytes: Int(clamping: bodyBytes.bytes), stallSeconds: seconds)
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

    /// Parses the listen address, and loads the certificates and tokens.
    ///
    /// `advertise` is the URL or `HOST:PORT` at which other machines reach the node; nil means the listen address.
    init(_ listen: String, advertise: String?, _ options: CredentialOptions, _ clients: ClientOptions) throws {
        address = try ListenAddress(listen)
        let isEncrypted = options.certificate != nil
        base = try Self.base(advertise ?? "\(address)", isEncrypted ? "https" : "http")
        do {
            let host = URL(string: base).map(ListenAddress.host(of:)) ?? address.host
            credentials = try Credentials(options, clients: clients.authority, servingAs: host)
        } catch {
            throw ValidationError("\(error)")
        }
        limits = clients.limits
        let isGuarded = credentials.tokens != nil || credentials.needsCertificates
        exposure = address.isLoopback ? nil : Self.exposure(isEncrypted, isGuarded)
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
            return try HTTPAddress(text).text.withoutFinalSlashes
        } catch {
            throw ValidationError("--advertise '\(printable(text))' is not a usable URL: \(error).")
        }
    }

    /// The host names of the listen address and the advertised URL.
    var names: [String] { [address.host, URL(string: base).map { ListenAddress.host(of: $0) } ?? ""] }
}

extension String {
    var withoutFinalSlashes: String { String(reversed().drop { $0 == "/" }.reversed()) }
}
#endif
