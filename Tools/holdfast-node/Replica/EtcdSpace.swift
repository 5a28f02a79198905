#if Etcd
import EtcdLog
import Foundation
import HTTPTransport
import NIOCore
import NIOSSL
import Platform
import ServerAPI
import TextFormats

/// Follows the size and the quota of each etcd member's database.
///
/// Before version 3.6, etcd's gRPC interface does not reveal the quota, so both come from the member's `/metrics`.
final class EtcdSpace: Sendable {
    private static let interval = Duration.seconds(10)

    private let scheme: String
    private let client: ReplicaClient
    private let spaces = Lock<[String: LogServer.Space]>([:])

    init(tls: EtcdConfiguration.TLS?, on loop: any EventLoop) {
        scheme = tls == nil ? "http" : "https"
        var own = HTTPClientTLS(
            authorityPath: tls?.authorityPath,
            certificatePath: tls?.certificatePath,
            privateKeyPath: tls?.privateKeyPath
        )
        own.settings = .init(prefix: "--")
        let files = TLSFiles.Paths(own)
        client = ReplicaClient(loop: loop, tls: { try TLSFiles(reading: files).client() }, token: { nil })
    }

    /// The last measurement of the member at `endpoint`; nil if its metrics could not be read.
    subscript(endpoint: String) -> LogServer.Space? { spaces.withLock { $0[endpoint] } }

    /// Measures the member at `endpoint` regularly, until the task is cancelled.
    func follow(_ endpoint: String) async {
        guard let url = URL(string: "\(scheme)://\(endpoint)/metrics") else { return }
        repeat {
            let space = (try? await client.read(url, atMost: 5000)).flatMap { Self.space(in: Data($0.body)) }
            spaces.withLock { $0[endpoint] = space }
        } while (try? await Task.sleep(for: Self.interval)) != nil
    }

    private static func space(in metrics: Data) -> LogServer.Space? {
        func value(of name: String) -> UInt64? {
            guard let start = metrics.range(of: Data("\n\(name) ".utf8))?.upperBound else { return nil }
            let text = String(decoding: metrics[start...].prefix { $0 != UInt8(ascii: "\n") }, as: UTF8.self)
            return Double(text).flatMap { UInt64(exactly: $0.rounded()) }
        }
        // A gRPC proxy has these metrics too, but with the value 0.
        guard let quota = value(of: "etcd_server_quota_backend_bytes"), quota > 0,
            let size = value(of: "etcd_mvcc_db_total_size_in_bytes"),
            let used = value(of: "etcd_mvcc_db_total_size_in_use_in_bytes")
        else { return nil }
        return LogServer.Space(sizeBytes: size, usedBytes: used, quotaBytes: quota)
    }
}
#endif
