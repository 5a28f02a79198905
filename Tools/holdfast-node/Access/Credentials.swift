#if Etcd
import ArgumentParser
import Foundation
import Logging
import NIOCore
import NIOSSL
import Synchronization

/// The files with which a process uses the HTTP API of replicas.
struct CredentialOptions: ParsableArguments {
    @Option(
        name: .customLong("http-authority"),
        help: "The PEM file of the authority that signed the replicas' certificates (default: the system's)."
    )
    var authority: String?
    @Option(
        name: .customLong("http-certificate"),
        help: "The PEM file of this process's certificate for the HTTP API, with its chain."
    )
    var certificate: String?
    @Option(name: .customLong("http-key"), help: "The PEM file of that certificate's key.")
    var key: String?
    @Option(
        name: .customLong("http-tokens"),
        help: "The file of the HTTP API's tokens: lines of a role (read, write or operate) and a token."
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
    /// Why a file cannot be used.
    struct Fault: Error, CustomStringConvertible {
        var description: String
        init(_ description: String) { self.description = description }
    }

    private struct Content: Sendable {
        var files: Files
        /// For the clients of this process; nil without TLS.
        var server: NIOSSLContext?
        /// Nil if clients need no token.
        var tokens: Tokens?
    }

    private static let lookEvery = Duration.seconds(1)

    private let paths: [String: String]
    private let content: Mutex<Content>

    /// Reads the files; `clients` is the PEM file of the authority that signs the clients' certificates.
    init(_ options: CredentialOptions, clients: String? = nil) throws(Fault) {
        let all = [
            "--http-authority": options.authority, "--http-certificate": options.certificate,
            "--http-key": options.key, "--http-tokens": options.tokens, "--http-clients": clients,
        ]
        paths = all.compactMapValues(\.self)
        content = Mutex(try Self.content(Files(reading: paths)))
    }

    /// For the next client; nil without TLS.
    var server: NIOSSLContext? { content.withLock { $0.server } }
    /// Nil if clients need no token.
    var tokens: Tokens? { content.withLock { $0.tokens } }
    /// Whether clients need a certificate.
    var needsCertificates: Bool { paths["--http-clients"] != nil }

    /// Uses changed files, until the task is cancelled.
    func follow(_ logger: Logger) async throws {
        guard !paths.isEmpty else { return }
        var refused: Files?
        while true {
            try await Task.sleep(for: Self.lookEvery)
            let files = Files(reading: paths)
            guard files != content.withLock({ $0.files }), files != refused else { continue }
            do {
                let new = try Self.content(files)
                content.withLock { $0 = new }
                refused = nil
                logger.notice("The HTTP API uses its changed certificates and tokens")
            } catch {
                refused = files
                logger.error(
                    "The HTTP API keeps its old certificates and tokens, because a new file is invalid",
                    metadata: ["holdfast.error": "\(error)"]
                )
            }
        }
    }

    /// The TLS settings for requests to a replica.
    func client() throws(Fault) -> NIOSSLContext {
        let files = content.withLock { $0.files }
        var configuration = TLSConfiguration.makeClientConfiguration()
        configuration.minimumTLSVersion = .tlsv12
        if let authority = try files.certificates("--http-authority") {
            configuration.trustRoots = .certificates(authority)
        }
        if let (chain, key) = try files.identity() {
            configuration.certificateChain = chain
            configuration.privateKey = key
        }
        return try files.context(configuration)
    }

    private static func content(_ files: Files) throws(Fault) -> Content {
        for (option, path) in files.paths where files.bytes[option] == nil {
            throw Fault("The file '\(path)' of \(option) cannot be read.")
        }
        var content = Content(files: files)
        if let bytes = files.bytes["--http-tokens"] {
            do throws(Fault) {
                content.tokens = try Tokens(parsing: String(decoding: bytes, as: UTF8.self))
            } catch {
                throw Fault("The file '\(files.paths["--http-tokens"] ?? "")' of --http-tokens is invalid: \(error).")
            }
        }
        // Find an invalid file now, and not at the first request to another replica.
        _ = try files.certificates("--http-authority")
        let clients = try files.certificates("--http-clients")
        guard let (chain, key) = try files.identity() else {
            guard clients == nil else { throw Fault("--http-clients needs --http-certificate and --http-key.") }
            return content
        }
        var configuration = TLSConfiguration.makeServerConfiguration(certificateChain: chain, privateKey: key)
        configuration.minimumTLSVersion = .tlsv12
        // A client that does not end its connection must not delay the end of the process.
        configuration.shutdownTimeout = .seconds(1)
        if let clients {
            // Clients have no fixed address, so only the authority counts.
            configuration.certificateVerification = .noHostnameVerification
            configuration.trustRoots = .certificates(clients)
        }
        content.server = try files.context(configuration)
        return content
    }

    // MARK: Files

    /// The paths and the bytes of the files, by option.
    private struct Files: Sendable, Equatable {
        let paths: [String: String]
        /// A file that cannot be read is missing here.
        let bytes: [String: [UInt8]]

        init(reading paths: [String: String]) {
            self.paths = paths
            bytes = paths.compactMapValues { FileManager.default.contents(atPath: $0).map { [UInt8]($0) } }
        }

        func certificates(_ option: String) throws(Fault) -> [NIOSSLCertificate]? {
            guard let bytes = bytes[option] else { return nil }
            guard let all = try? NIOSSLCertificate.fromPEMBytes(bytes), !all.isEmpty else {
                throw Fault("The file '\(paths[option] ?? "")' of \(option) has no valid certificate in PEM format.")
            }
            return all
        }

        func identity() throws(Fault) -> ([NIOSSLCertificateSource], NIOSSLPrivateKeySource)? {
            guard let chain = try certificates("--http-certificate"), let bytes = bytes["--http-key"] else {
                return nil
            }
            guard let key = try? NIOSSLPrivateKey(bytes: bytes, format: .pem) else {
                throw Fault("The file '\(paths["--http-key"] ?? "")' of --http-key has no valid key in PEM format.")
            }
            return (chain.map { .certificate($0) }, .privateKey(key))
        }

        func context(_ configuration: TLSConfiguration) throws(Fault) -> NIOSSLContext {
            do {
                return try NIOSSLContext(configuration: configuration)
            } catch {
                throw Fault(
                    "The key '\(paths["--http-key"] ?? "")' does not belong to the certificate "
                        + "'\(paths["--http-certificate"] ?? "")': \(error)"
                )
            }
        }
    }
}
#endif
