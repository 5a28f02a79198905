package import HoldfastTextFormats

/// The PEM files with which ``HTTPSink`` and ``HTTPLink`` verify a server, and identify themselves to it.
///
/// The files are read for each request, so a renewed certificate needs no restart.
public struct HTTPClientTLS: Sendable, Hashable {
    package struct Settings: Sendable, Hashable {
        package var authority: FileSetting
        package var certificate: FileSetting
        package var key: FileSetting

        package init(_ authority: String, _ certificate: String, _ key: String) {
            self.authority = FileSetting(authority)
            (self.certificate, self.key) = (FileSetting(certificate), FileSetting(key))
        }

        /// The options whose names begin with `prefix`.
        package init(prefix: String) { self.init(prefix + "authority", prefix + "certificate", prefix + "key") }
    }

    /// The file of the certificate authorities to trust, instead of those of the system.
    ///
    /// If it is nil, the environment variables `SSL_CERT_FILE` (or else `CURL_CA_BUNDLE`) and `SSL_CERT_DIR` can name
    /// them.
    public var authorityPath: String?
    /// The file of the client's certificate, followed by its chain; nil to send none.
    public var certificatePath: String?
    /// The file of the client certificate's unencrypted private key; nil if the key is in the certificate's file.
    public var privateKeyPath: String?
    /// How messages refer to the three files.
    package var settings = Settings("authorityPath", "certificatePath", "privateKeyPath")

    /// Creates settings; by default, the system's authorities are trusted, and no certificate is sent.
    public init(authorityPath: String? = nil, certificatePath: String? = nil, privateKeyPath: String? = nil) {
        (self.authorityPath, self.certificatePath, self.privateKeyPath) = (
            authorityPath, certificatePath, privateKeyPath
        )
    }

    /// Reads the PEM files of the trusted authorities and of the client's certificate and key; nil for unset ones.
    package func read() throws(TextFile.Fault) -> (authority: [UInt8]?, identity: (certificate: [UInt8], key: [UInt8])?)
    {
        var authority: [UInt8]?
        if let authorityPath { authority = try Self.read((authorityPath, settings.authority), "CERTIFICATE") }
        let key = privateKeyPath.map { ($0, settings.key) }
        guard let chain = certificatePath.map({ ($0, settings.certificate) }) ?? key else { return (authority, nil) }
        return (authority, (try Self.read(chain, "CERTIFICATE"), try Self.read(key ?? chain, "PRIVATE KEY")))
    }

    private static func read(_ source: (path: String, setting: FileSetting), _ label: String) throws(TextFile.Fault)
        -> [UInt8]
    {
        let file = try TextFile(reading: source.path, of: source.setting)
        let lines = file.lines.map(\.text)
        var name: String { "The \(source.setting.file(at: source.path))" }
        guard lines.contains(where: { $0.hasPrefix("-----BEGIN ") && $0.hasSuffix("\(label)-----") }) else {
            throw TextFile.Fault("\(name) has no \(label.lowercased()) in PEM format")
        }
        let isEncrypted = lines.contains { $0.hasPrefix("-----BEGIN ENCRYPTED") || $0.hasPrefix("DEK-Info:") }
        guard !isEncrypted else {
            throw TextFile.Fault(
                "\(name) has a password-protected key; decrypt it with 'openssl pkey -in OLD -out NEW'"
            )
        }
        return file.pem
    }
}
