#if Etcd
/// The etcd cluster of a log, and how to connect to it.
public struct EtcdConfiguration: Sendable {
    /// The files for TLS, with which this process and the cluster authenticate each other.
    public struct TLS: Sendable, Hashable {
        /// The certificate authority of the members' certificates, as a PEM file; nil for the system's authorities.
        public var authorityPath: String?
        /// The certificate chain of this process, as a PEM file; nil if the cluster requires no client certificate.
        public var certificatePath: String?
        /// The private key of that certificate, as a PEM file.
        public var privateKeyPath: String?
        /// The name that the members' certificates must have; nil for the host of each endpoint.
        ///
        /// A certificate with the member's IP address is accepted, too.
        public var serverName: String?

        /// Creates a configuration; the files are read when the log is created.
        public init(
            authorityPath: String? = nil,
            certificatePath: String? = nil,
            privateKeyPath: String? = nil,
            serverName: String? = nil
        ) {
            self.authorityPath = authorityPath
            self.certificatePath = certificatePath
            self.privateKeyPath = privateKeyPath
            self.serverName = serverName
        }
    }

    /// An etcd user that has permission to read and write the keys under the prefix.
    public struct Credentials: Sendable, Hashable {
        /// The user's name.
        public var user: String
        /// The password.
        public var password: String

        /// Creates credentials.
        public init(user: String, password: String) {
            self.user = user
            self.password = password
        }
    }

    /// The members' client addresses, such as `10.0.0.1:2379`, `https://etcd-1.example.com:2379` or `[::1]:2379`.
    ///
    /// The log uses one member at a time, starting with the first, and fails over to the next if a member does not
    /// respond. If no endpoint is reachable, it tries the client addresses that etcd's members have advertised, so it
    /// can find the cluster even after all the original members have been replaced. At most 64 endpoints are allowed.
    public var endpoints: [String]
    /// The prefix of the log's keys: 1 to 255 bytes.
    ///
    /// If two logs share a cluster, neither prefix may begin with the other.
    public var prefix = "holdfast/"
    /// The TLS configuration; nil for unencrypted connections in a trusted network.
    public var tls: TLS?
    /// The etcd user; nil if the cluster has no authentication.
    public var credentials: Credentials?
    /// The timeout of one attempt, after which the next member is tried: 10 ms to 1 minute; 3 s by default.
    public var attemptTimeout: Duration = .seconds(3)
    /// The timeout of a call, including all its attempts: 10 ms to 10 minutes; 15 s by default.
    public var callTimeout: Duration = .seconds(15)
    /// The duration of the leader's lease, in seconds: 2 to 600; 10 by default.
    ///
    /// If the leader dies, another member can take over once the lease has expired.
    public var leaseSeconds = 10
    /// The maximum number of requests in flight, beyond which requests wait: 1 to 65,536; 1,024 by default.
    public var requestsMax = 1024

    /// Creates a configuration for a cluster that uses neither TLS nor authentication.
    public init(endpoints: [String]) { self.endpoints = endpoints }
}
#endif
