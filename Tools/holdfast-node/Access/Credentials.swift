#if Server
import ArgumentParser
import HTTPTransport
import HoldfastPlatform
import HoldfastServerAPI
import HoldfastTextFormats
import Logging
import NIOSSL

/// The certificate and token files of the HTTP API, for both its server and its clients.
struct CredentialOptions: ParsableArguments {
    @Option(
        name: .customLong("http-authority"),
        help:
            """
            The PEM file of the certificate authority that signed the nodes' certificates (default: SSL_CERT_FILE, \
            or the system's trust store).
            """
    )
    var authority: String?
    @Option(
        name: .customLong("http-certificate"),
        help: "The PEM file of this process's certificate for the HTTP API, with its chain."
    )
    var certificate: String?
    @Option(name: .customLong("http-key"), help: "The PEM file of the private key for --http-certificate.")
    var key: String?
    @Option(
        name: .customLong("http-tokens"),
        help: "A file of bearer tokens. Each line has a role (read, write or operate) and a token."
    )
    var tokens: String?

    func validate() throws {
        guard (certificate == nil) == (key == nil) else {
            throw ValidationError("Give both --http-certificate and --http-key.")
        }
    }
}

/// The certificates and tokens of the HTTP API, which can change while the process runs.
final class Credentials: Sendable {
    /// An error that explains why a certificate, key or token file cannot be used.
    struct Fault: Error, CustomStringConvertible {
        var description: String
        init(_ description: String) { self.description = description }
    }

    private struct Content: Sendable {
        /// The files from which ``server`` was built.
        var files: TLSFiles
        var dates: [CertificateDates]
        /// The TLS context for incoming connections; nil without TLS.
        var server: NIOSSLContext?
        /// A warning if other replicas would fail the TLS handshake with ``server``, although other clients may
        /// succeed.
        var peerProblem: String?
        /// The error of the last reload of the TLS files, if it failed and the previous certificates are still in use.
        var filesProblem: String?
        /// The accepted bearer tokens and their roles; nil if clients need no token.
        var tokens: Tokens?
        var tokensProblem: String?
    }

    private static let pollInterval = Duration.seconds(1)
    private static let tokensSetting = FileSetting("--http-tokens")

    private let paths: TLSFiles.Paths
    private let tokensPath: String?
    private let host: String?
    /// Whether other replicas connect to this process.
    private let hasPeers: Bool
    private let content: Lock<Content>

    /// Reads the certificate, key and token files, and throws if one of them is unusable.
    ///
    /// `clients`: The PEM file of the authority that signs the clients' certificates.
    /// `host`: The host at which others reach this node; nil for a process that is only a client.
    init(
        _ options: CredentialOptions,
        named settings: HTTPClientTLS.Settings = .init(prefix: "--http-"),
        clients: String? = nil,
        servingAs host: String? = nil,
        hasPeers: Bool = false
    )
        throws(Fault)
    {
        var tls = HTTPClientTLS(
            authorityPath: options.authority,
            certificatePath: options.certificate,
            privateKeyPath: options.key
        )
        tls.settings = settings
        (paths, tokensPath, self.host, self.hasPeers) = (.init(tls, clients: clients), options.tokens, host, hasPeers)
        let files = TLSFiles(reading: paths)
        var content = Content(files: files, dates: files.dates)
        (content.tokens, content.tokensProblem) = Self.readTokens(tokensPath)
        if let problem = content.tokensProblem { throw Fault(problem) }
        _ = try content.files.clientContext()
        if let host { (content.server, content.peerProblem) = try files.verifiedServer(as: host, hasPeers: hasPeers) }
        self.content = Lock(content)
    }

    /// The TLS context for the next incoming connection; nil without TLS.
    var server: NIOSSLContext? { content.withLock { $0.server } }
    /// The bearer tokens that are currently accepted, and their roles; nil if clients need no token.
    var tokens: Tokens? { content.withLock { $0.tokens } }
    /// The dates of the certificates in use, which are not those in the files if a reload has failed.
    var dates: [CertificateDates] { content.withLock { $0.dates } }
    /// Whether the other nodes' certificates are signed by an authority that the user has named.
    var hasAuthority: Bool { paths.all[.authority] != nil }
    /// Whether clients need a certificate.
    var needsCertificates: Bool { paths.all[.clients] != nil }

    /// The current problems with the certificate and token files, for the log and the node's status; nil if there are
    /// none.
    var problem: String? {
        let all = content.withLock { [$0.tokensProblem, $0.filesProblem, $0.peerProblem] }.compactMap(\.self)
        return all.isEmpty ? nil : all.joined(separator: " ")
    }

    func logProblem(_ logger: Logger) {
        guard let problem else { return }
        logger.error(
            "A certificate or token file of the HTTP API is invalid",
            metadata: ["holdfast.error": "\(problem)"]
        )
    }

    /// The TLS settings for requests to a replica.
    func clientContext() throws(Fault) -> NIOSSLContext { try content.withLock { $0.files }.clientContext() }

    // MARK: Reloading

    /// Polls the files and reloads those that have changed, until the task is cancelled.
    ///
    /// Tokens are reloaded independently of certificates, so that an invalid certificate cannot keep a revoked token in
    /// use. Certificates that were refused are tried again, because one that is not valid yet becomes so by itself.
    func watchFiles(_ logger: Logger) async throws {
        guard !paths.all.isEmpty || tokensPath != nil else { return }
        var seen = (files: content.withLock { $0.files }, tokens: tokensPath.flatMap { try? TextFile.bytes(at: $0) })
        while true {
            try await Task.sleep(for: Self.pollInterval)
            let now = (files: TLSFiles(reading: paths), tokens: tokensPath.flatMap { try? TextFile.bytes(at: $0) })
            let before = problem
            reloadTokens()
            if content.withLock({ $0.files != now.files || $0.filesProblem != nil }) { reload(now.files) }
            guard now != seen || problem != before else { continue }
            seen = now
            if problem == nil { logger.notice("Reloaded the certificates and tokens of the HTTP API") }
            logProblem(logger)
        }
    }

    /// Reloads the token file, and applies its valid lines even if others are invalid, so that a revocation takes
    /// effect.
    private func reloadTokens() {
        let (tokens, problem) = Self.readTokens(tokensPath, replacing: self.tokens)
        let effect = tokens == nil ? "The node keeps its previous tokens." : "The node uses the remaining lines."
        content.withLock { ($0.tokens, $0.tokensProblem) = (tokens ?? $0.tokens, problem.map { "\($0) \(effect)" }) }
    }

    private func reload(_ files: TLSFiles) {
        do throws(Fault) {
            _ = try files.clientContext()
            let (server, problem) = try files.verifiedServer(as: host ?? "", hasPeers: hasPeers)
            let new = files.dates
            for isLeaf in [true, false] where dateProblem(dates, ofLeafOnly: isLeaf) == nil {
                if let problem = dateProblem(new, ofLeafOnly: isLeaf) { throw Fault(problem) }
            }
            content.withLock { content in
                (content.files, content.dates, content.filesProblem) = (files, new, nil)
                (content.server, content.peerProblem) = (server, problem)
            }
        } catch {
            content.withLock { $0.filesProblem = "\(error) The node keeps its previous certificates." }
        }
    }

    /// Why clients would refuse the node's certificate for its dates; nil if they would not.
    func dateProblem(_ dates: [CertificateDates], ofLeafOnly: Bool) -> String? {
        let fault = dates.first(where: \.isChain)?.fault(ofLeafOnly: ofLeafOnly)
        return fault.map { "The certificate in the \(paths.file(.certificate)) \($0)." }
    }

    private static func readTokens(_ path: String?, replacing old: Tokens? = nil) -> (tokens: Tokens?, problem: String?)
    {
        guard let path else { return (nil, nil) }
        do throws(TextFile.Fault) {
            let (tokens, fault) = Tokens.parse(try TextFile(reading: path, of: tokensSetting), replacing: old)
            return (tokens, fault.map { "The \(tokensSetting.file(at: path)) is invalid: \($0)." })
        } catch {
            let form = """
                It needs a line 'operate TOKEN', with a token such as 'openssl rand -hex 32' prints. In the image, \
                mount it as /etc/holdfast/tokens.
                """
            return (nil, "\(error)." + (FileSystem.exists(path) ? "" : " \(form)"))
        }
    }
}
#endif
