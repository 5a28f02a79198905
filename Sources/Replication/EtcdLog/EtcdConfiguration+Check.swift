#if Etcd
internal import GRPCNIOTransportHTTP2Posix
private import HoldfastTextFormats
private import NIOSSL
internal import ReplayStore

extension EtcdConfiguration {
    /// Throws `invalidConfiguration` if a value is outside its limits, or a file cannot be used.
    func check() throws(HoldfastError) {
        guard (1...64).contains(endpoints.count) else {
            throw .invalid(field: "endpoints", "There are \(endpoints.count) endpoints; give 1 to 64.")
        }
        guard (1...255).contains(prefix.utf8.count) else {
            throw .invalid(field: "prefix", "The prefix has \(prefix.utf8.count) bytes; give it 1 to 255.")
        }
        guard (.milliseconds(10) ... .seconds(60)).contains(attemptTimeout) else {
            throw .invalid(field: "attemptTimeout", "The timeout is \(attemptTimeout); give 10 ms to 1 minute.")
        }
        guard (.milliseconds(10) ... .seconds(600)).contains(callTimeout) else {
            throw .invalid(field: "callTimeout", "The call timeout is \(callTimeout); give 10 ms to 10 minutes.")
        }
        guard (2...600).contains(leaseSeconds) else {
            throw .invalid(field: "leaseSeconds", "The lease is \(leaseSeconds) s; give 2 to 600.")
        }
        guard (1...65_536).contains(requestsMax) else {
            throw .invalid(field: "requestsMax", "The request limit is \(requestsMax); give 1 to 65,536.")
        }
        guard (tls?.certificatePath == nil) == (tls?.privateKeyPath == nil) else {
            throw .invalid(field: "tls", "A certificate and its private key go together; give both or neither.")
        }
        // Load the TLS files now, because the gRPC library would report an unusable file only at the first request.
        guard let tls else { return }
        do {
            _ = try HTTP2ClientTransport.Posix(
                target: .ipv4(address: "127.0.0.1", port: 2379),
                transportSecurity: try tls.security()
            )
        } catch {
            throw .invalid(field: "tls", "The TLS files cannot be used: \(error). Check their paths and contents.")
        }
    }
}

extension EtcdConfiguration.TLS {
    /// Reads the certificate and key files, and returns the TLS settings for a new connection.
    func security() throws -> HTTP2ClientTransport.Posix.TransportSecurity {
        var configuration = HTTP2ClientTransport.Posix.TransportSecurity.TLS.defaults
        if let authorityPath {
            configuration.trustRoots = .certificates(try Self.certificates(authorityPath, describedAs: "authority"))
        }
        if let certificatePath, let privateKeyPath {
            configuration.certificateChain = try Self.certificates(certificatePath, describedAs: "certificate")
            configuration.privateKey = .bytes(try Self.pem(privateKeyPath, describedAs: "key"), format: .pem)
        }
        return .tls(configuration)
    }

    private static func pem(_ path: String, describedAs noun: String) throws -> [UInt8] {
        try TextFile(reading: path, of: FileSetting("the \(noun) for etcd")).pem
    }

    private static func certificates(_ path: String, describedAs noun: String) throws -> [TLSConfig.CertificateSource] {
        try NIOSSLCertificate.fromPEMBytes(pem(path, describedAs: noun)).map {
            .bytes(try $0.toDERBytes(), format: .der)
        }
    }
}
#endif
