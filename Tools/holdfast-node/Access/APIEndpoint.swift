#if Server
import ArgumentParser
import Foundation
import HTTPTransport
import TextFormats
import ToolOptions

/// The options for the clients of the HTTP API.
struct ClientOptions: ParsableArguments {
    @Option(
        name: .customLong("http-clients"),
        help: "The PEM file of the authority that signs clients' certificates; clients without one are refused."
    )
    var authority: String?
    @Option(name: .customLong("http-connections"), help: "The most connections to the HTTP API.")
    var connections = APILimits().connections
    @Option(name: .customLong("http-bodies"), help: "The most bytes of all requests in memory.")
    var bodyBytes = ByteCount(UInt64(APILimits().bodyBytes))
    @Option(
        name: .customLong("http-stall"),
        help: "Refuse a request after this time without new bytes; without a unit, in seconds."
    )
    var stall = NumberOrDuration<1000>(milliseconds: Int64(APILimits().stallSeconds) * 1000)

    func validate() throws {
        guard connections > 0, bodyBytes.bytes > 0, stall.milliseconds > 0 else {
            throw ValidationError("--http-connections, --http-bodies and --http-stall must be more than 0.")
        }
    }

    var limits: APILimits {
        let seconds = Int((stall.milliseconds - 1) / 1000 + 1)
        return APILimits(connections: connections, bodyBytes: Int(clamping: bodyBytes.bytes), stallSeconds: seconds)
    }
}

/// Where a node serves its HTTP API, and to whom.
struct APIEndpoint: Sendable {
    let address: ListenAddress
    /// The URL at which other replicas reach it.
    let base: String
    let credentials: Credentials
    let limits: APILimits
    /// What strangers can do, if the API is not limited to this machine; nil if nothing.
    let exposure: String?

    /// `advertise`: A URL, or `HOST:PORT`; nil for the address itself.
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
        case (false, true): "It has no TLS: whoever can read the network's traffic gets the tokens and all writes."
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
            throw ValidationError("--advertise '\(printable(text))' cannot be reached: \(error).")
        }
    }

    /// The hosts of its addresses.
    var names: [String] { [address.host, URL(string: base).map { ListenAddress.host(of: $0) } ?? ""] }
}

extension String {
    var withoutFinalSlashes: String { String(reversed().drop { $0 == "/" }.reversed()) }
}
#endif
