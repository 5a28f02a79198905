import Foundation
import HoldfastTesting

/// A region behind nginx, which speaks HTTP/2 and needs a client certificate and the token `secret`.
package final class TLSRegion {
    package let certificates: EtcdCertificates
    /// The relay in front of nginx.
    package let relay: LoopbackScript
    private let nginx: Program
    private let directory: TemporaryDirectory

    package var address: String { "https://localhost:\(relay.port)/writes" }

    package init() async throws {
        directory = try TemporaryDirectory()
        certificates = try EtcdCertificates(in: directory.appending("certificates"))
        let port = try LoopbackPort.free()
        let paths = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map { "\($0)_temp_path \($0);" }.joined()
        let configuration = """
            daemon off; master_process off; pid nginx.pid; events {}
            http {
                \(paths) access_log off; keepalive_timeout 1h;
                server {
                    listen 127.0.0.1:\(port) ssl http2;
                    ssl_certificate \(certificates.serverCertificate); ssl_certificate_key \(certificates.serverKey);
                    ssl_verify_client on; ssl_client_certificate \(certificates.authority);
                    location / { if ($http_authorization != "Bearer secret") { return 401; } return 204; }
                }
            }
            """
        try configuration.write(toFile: directory.appending("nginx.conf"), atomically: false, encoding: .utf8)
        nginx = Tool.process(["-p", directory.path, "-e", "errors", "-c", "nginx.conf"], program: "/usr/sbin/nginx")
        try nginx.run()
        relay = try LoopbackScript.relay(to: port)
        // nginx writes this file after it has begun to listen.
        try await poll { FileManager.default.fileExists(atPath: directory.appending("nginx.pid")) || !nginx.isRunning }
    }
}
