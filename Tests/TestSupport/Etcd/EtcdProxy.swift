private import Foundation
private import HoldfastPlatform
private import HoldfastProcess
internal import HoldfastTesting

/// A proxy in front of an etcd cluster, in a process of its own that ends when the last reference is released.
public final class EtcdProxy: Sendable {
    /// The program.
    public enum Kind: String, CaseIterable, Sendable {
        /// `etcd grpc-proxy`, which joins watches.
        case etcd
        /// nginx with `grpc_pass`.
        case nginx
        /// HAProxy, which forwards HTTP/2.
        case haproxy
    }

    /// The address at which it listens, `HOST:PORT`.
    public let endpoint: String
    private let directory: TemporaryDirectory
    private let process: ChildProcess

    /// Starts a proxy.
    ///
    /// - Throws: If the program is not installed, or cannot be started.
    public init(_ kind: Kind, to cluster: EtcdCluster) throws {
        let directory = try TemporaryDirectory()
        let endpoint = "127.0.0.1:\(try LoopbackPort.free())"
        let file = directory.appending("proxy.conf")
        let (program, arguments, configuration): (String, [String], String) =
            switch kind {
            case .etcd:
                (
                    "/usr/bin/etcd",
                    ["grpc-proxy", "start", "--listen-addr", endpoint, "--advertise-client-url", endpoint]
                        + ["--endpoints", cluster.endpoints.joined(separator: ",")],
                    ""
                )
            case .nginx:
                ("/usr/sbin/nginx", ["-p", directory.path, "-c", file], Self.nginx(endpoint, cluster.endpoints))
            case .haproxy: ("/usr/sbin/haproxy", ["-f", file], Self.haproxy(endpoint, cluster.endpoints))
            }
        guard FileManager.default.isExecutableFile(atPath: program) else {
            throw EtcdCluster.Failure(description: "\(program) is missing: install etcd-server, nginx and haproxy")
        }
        try Data(configuration.utf8).write(to: URL(fileURLWithPath: file))
        let output = try File(appendingTo: directory.appending("log"))
        process = try ProcessOwner.start(program, arguments, standardOutput: output, standardError: output)
        self.endpoint = endpoint
        self.directory = directory
    }

    private static func nginx(_ endpoint: String, _ members: [String]) -> String {
        """
        daemon off;
        master_process off;
        pid nginx.pid;
        error_log stderr;
        events {}
        http {
            access_log off;
            client_body_temp_path body;
            proxy_temp_path proxy;
            fastcgi_temp_path fastcgi;
            uwsgi_temp_path uwsgi;
            scgi_temp_path scgi;
            upstream members { \(members.map { "server \($0);" }.joined(separator: " ")) }
            server {
                listen \(endpoint) http2;
                client_max_body_size 0;
                client_body_timeout 1h;
                grpc_read_timeout 1h;
                grpc_send_timeout 1h;
                location / { grpc_pass grpc://members; }
            }
        }
        """
    }

    private static func haproxy(_ endpoint: String, _ members: [String]) -> String {
        """
        defaults
            mode http
            timeout connect 5s
            timeout client 1h
            timeout server 1h
        frontend clients
            bind \(endpoint) proto h2
            default_backend members
        backend members
            \(members.enumerated().map { "server m\($0) \($1) proto h2" }.joined(separator: "\n    "))

        """
    }
}
