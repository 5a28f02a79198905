#if Server
import HTTPTransport
import HoldfastPlatform
import HoldfastTextFormats
import NIOCore
import NIOEmbedded
import NIOSSL

/// A snapshot of the contents of the HTTP API's certificate and key files.
struct TLSFiles: Sendable, Equatable {
    typealias Fault = Credentials.Fault

    enum Kind { case authority, certificate, key, clients }

    /// Where the files are, and the settings that name them.
    struct Paths: Sendable, Equatable {
        private(set) var all: [Kind: String]
        private let settings: [Kind: FileSetting]

        /// `clients` is the file of the authority that signs the clients' certificates.
        init(_ tls: HTTPClientTLS, clients: String? = nil) {
            all = [
                .authority: tls.authorityPath, .certificate: tls.certificatePath, .key: tls.privateKeyPath,
                .clients: clients,
            ].compactMapValues(\.self)
            settings = [
                .authority: tls.settings.authority, .certificate: tls.settings.certificate, .key: tls.settings.key,
            ]
        }

        func setting(_ kind: Kind) -> FileSetting { settings[kind] ?? FileSetting("--http-clients") }
        func file(_ kind: Kind) -> String { setting(kind).file(at: all[kind] ?? "") }
    }

    private let paths: Paths
    private var contents: [Kind: Result<TextFile, TextFile.Fault>] = [:]

    init(reading paths: Paths) {
        self.paths = paths
        for (kind, path) in paths.all {
            contents[kind] = Result { () throws(TextFile.Fault) in try TextFile(reading: path, of: paths.setting(kind))
            }
        }
    }

    /// Parses the dates of the certificates.
    var dates: [CertificateDates] {
        paths.all.filter { $0.key != .key }.map { kind, path in
            CertificateDates(try? contents[kind]?.get(), shownAs: path, isChain: kind == .certificate)
        }
    }

    /// Builds the client-side TLS context with which this process sends requests to a replica.
    func clientContext(verifying verification: CertificateVerification = .fullVerification) throws(Fault)
        -> NIOSSLContext
    {
        var configuration = TLSConfiguration.makeClientConfiguration()
        configuration.minimumTLSVersion = .tlsv12
        configuration.certificateVerification = verification
        if let authority = try certificates(.authority) {
            configuration.trustRoots = .certificates(authority)
        } else if let path = System.variable("SSL_CERT_FILE"), FileSystem.exists(path) {
            configuration.trustRoots = .file(path)
        }
        if let (chain, key) = try identity() {
            (configuration.certificateChain, configuration.privateKey) = (chain, key)
        }
        return try context(configuration)
    }

    /// Builds the server's TLS context, and tests it with in-memory handshakes against this node's own client.
    ///
    /// Replicas fetch snapshots from each other with that client, which accepts fewer certificates than curl does.
    /// Without the test, such a certificate would only fail once a replica needs a snapshot. Without `hasPeers`, only
    /// the key and the authority are tested.
    ///
    /// - Returns: The context, which is nil without TLS, and a warning if other replicas cannot connect although other
    ///   clients can.
    /// - Throws: If the certificate is unusable, or `--http-authority` does not accept it.
    func verifiedServer(as host: String, hasPeers: Bool) throws(Fault) -> (NIOSSLContext?, problem: String?) {
        let clients = try certificates(.clients)
        guard let open = try serverContext(clients: nil), let server = try serverContext(clients: clients) else {
            guard clients == nil else { throw Fault("--http-clients needs --http-certificate and --http-key.") }
            return (nil, nil)
        }
        let name = "the certificate '\(paths.all[.certificate] ?? "")'"
        if let error = Self.handshake(try clientContext(verifying: .none), open, host) {
            throw Fault(
                """
                The node cannot use \(name). Its key must be RSA, or ECDSA with P-256 or P-384; Ed25519 and P-521 \
                are not supported. The handshake failed with: \(error)
                """
            )
        }
        let authority = paths.all[.authority]
        guard hasPeers || authority != nil else { return (server, nil) }
        let problem: String?
        if Self.handshake(try clientContext(verifying: .noHostnameVerification), open, host) != nil {
            guard let authority else {
                return (
                    server,
                    Self.unreachable(
                        "\(name) is not signed by an authority in the system's trust store. Pass --http-authority"
                    )
                )
            }
            throw Fault(
                """
                The authority '\(authority)' does not accept \(name). That file must contain the root certificate, \
                not only an intermediate one. The certificate must be currently valid, allow serverAuth, and be \
                followed by its chain.
                """
            )
        } else if !hasPeers {
            problem = nil
        } else if Self.handshake(try clientContext(), open, host) != nil {
            problem = "\(name) is not valid for the host '\(host)'. Add that name to it, or change --advertise"
        } else if Self.handshake(try clientContext(), server, host) != nil {
            problem =
                """
                --http-clients does not accept \(name) as a client certificate. It must be signed by that \
                authority, and allow clientAuth
                """
        } else {
            problem = nil
        }
        return (server, problem.map(Self.unreachable))
    }

    private static func unreachable(_ reason: String) -> String {
        "Other replicas that use the same TLS files cannot fetch snapshots from this one: \(reason)."
    }

    private func serverContext(clients: [NIOSSLCertificate]?) throws(Fault) -> NIOSSLContext? {
        guard let (chain, key) = try identity() else { return nil }
        var configuration = TLSConfiguration.makeServerConfiguration(certificateChain: chain, privateKey: key)
        configuration.minimumTLSVersion = .tlsv12
        // A client that does not complete the TLS shutdown must not delay the exit of the process.
        configuration.shutdownTimeout = .seconds(1)
        if let clients {
            // Clients have no fixed address, so only the signature of the authority is verified.
            configuration.certificateVerification = .noHostnameVerification
            configuration.trustRoots = .certificates(clients)
        }
        return try context(configuration)
    }

    /// Performs a TLS handshake in memory; returns the error of either side, or nil on success.
    private static func handshake(_ client: NIOSSLContext, _ server: NIOSSLContext, _ host: String) -> (any Error)? {
        let (near, far) = (EmbeddedChannel(), EmbeddedChannel())
        defer {
            for channel in [near, far] {
                channel.close(promise: nil)
                // No peer responds to the close_notify alert, so let the shutdown timeout expire.
                channel.embeddedEventLoop.advanceTime(by: .minutes(1))
                _ = try? channel.finish(acceptAlreadyClosed: true)
            }
        }
        do {
            // SNI does not allow an IP address, so the certificate is verified against the peer's address instead.
            let address = try? SocketAddress(ipAddress: host, port: 443)
            let handler = try NIOSSLClientHandler(context: client, serverHostname: address == nil ? host : nil)
            try near.pipeline.syncOperations.addHandler(handler)
            try far.pipeline.syncOperations.addHandler(NIOSSLServerHandler(context: server))
            let peer = try address ?? SocketAddress(ipAddress: "0.0.0.0", port: 443)
            for channel in [far, near] { channel.connect(to: peer, promise: nil) }
            var isFlowing = true
            while isFlowing {
                isFlowing = false
                for (sender, receiver) in [(near, far), (far, near)] {
                    while let data = try sender.readOutbound(as: IOData.self) {
                        try receiver.writeInbound(data)
                        isFlowing = true
                    }
                }
            }
            return nil
        } catch {
            return error
        }
    }

    // MARK: Parsing

    private func pem(_ kind: Kind) throws(Fault) -> [UInt8]? {
        do throws(TextFile.Fault) { return try contents[kind]?.get().pem } catch {
            throw Fault("\(error).")
        }
    }

    private func certificates(_ kind: Kind) throws(Fault) -> [NIOSSLCertificate]? {
        guard let bytes = try pem(kind) else { return nil }
        guard let all = try? NIOSSLCertificate.fromPEMBytes(bytes), !all.isEmpty else {
            throw Fault("The \(paths.file(kind)) has no valid certificate in PEM format.")
        }
        return all
    }

    private func identity() throws(Fault) -> ([NIOSSLCertificateSource], NIOSSLPrivateKeySource)? {
        guard let chain = try certificates(.certificate), let bytes = try pem(.key) else { return nil }
        guard let key = try? NIOSSLPrivateKey(bytes: bytes, format: .pem) else {
            throw Fault("The \(paths.file(.key)) has no valid key in PEM format.")
        }
        return (chain.map { .certificate($0) }, .privateKey(key))
    }

    private func context(_ configuration: TLSConfiguration) throws(Fault) -> NIOSSLContext {
        do {
            return try NIOSSLContext(configuration: configuration)
        } catch {
            throw Fault(
                "The key '\(paths.all[.key] ?? "")' does not belong to the certificate "
                    + "'\(paths.all[.certificate] ?? "")': \(error)"
            )
        }
    }
}
#endif
