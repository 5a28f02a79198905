#if Etcd
internal import GRPCNIOTransportHTTP2Posix
internal import ReplayStore

extension EtcdConfiguration {
    /// Throws `invalidConfiguration` if a value is outside its limits.
    func check() throws(HoldfastError) {
        guard (1...64).contains(endpoints.count) else {
            throw .invalid(field: "endpoints", "There are \(endpoints.count) endpoints; give 1 to 64.")
        }
        guard (1...255).contains(prefix.utf8.count) else {
            throw .invalid(field: "prefix", "The prefix has \(prefix.utf8.count) bytes; give it 1 to 255.")
        }
        guard (.milliseconds(10) ... .seconds(60)).contains(attemptTimeout) else {
            throw .invalid(field: "attemptTimeout", "An attempt may take \(attemptTimeout); give 10 ms to 1 minute.")
        }
        guard (.milliseconds(10) ... .seconds(600)).contains(callTimeout) else {
            throw .invalid(field: "callTimeout", "The time for a call is \(callTimeout); give 10 ms to 10 minutes.")
        }
        guard (2...600).contains(leaseSeconds) else {
            throw .invalid(field: "leaseSeconds", "The lease is \(leaseSeconds) s; give 2 to 600.")
        }
        guard (1...65_536).contains(requestsMax) else {
            throw .invalid(field: "requestsMax", "At most \(requestsMax) requests may wait; give 1 to 65,536.")
        }
        guard (tls?.certificatePath == nil) == (tls?.privateKeyPath == nil) else {
            throw .invalid(field: "tls", "A certificate and its private key go together; give both or neither.")
        }
    }

    /// The TLS settings of the connections; throws if the files cannot be used.
    ///
    /// The files are checked here because the library would report a bad file only at the first call.
    func security() throws(HoldfastError) -> HTTP2ClientTransport.Posix.TransportSecurity {
        guard let tls else { return .plaintext }
        var configuration = HTTP2ClientTransport.Posix.TransportSecurity.TLS.defaults
        if let path = tls.authorityPath { configuration.trustRoots = .certificates([.file(path: path, format: .pem)]) }
        if let certificate = tls.certificatePath, let key = tls.privateKeyPath {
            configuration.certificateChain = [.file(path: certificate, format: .pem)]
            configuration.privateKey = .file(path: key, format: .pem)
        }
        let security = HTTP2ClientTransport.Posix.TransportSecurity.tls(configuration)
        do {
            _ = try HTTP2ClientTransport.Posix(
                target: .ipv4(address: "127.0.0.1", port: 2379),
                transportSecurity: security
            )
        } catch {
            throw .invalid(field: "tls", "The TLS files cannot be used: \(error). Check their paths and contents.")
        }
        return security
    }
}
#endif
