#if Etcd
import EtcdLog
import Foundation
import HTTPTransport
import HoldfastPlatform
import HoldfastServerAPI
import HoldfastServerCore
import HoldfastTextFormats
import NIOCore
import NIOSSL

/// Follows the size, the quota and the duration of the syncs of each etcd member, which come from its `/metrics`.
///
/// Before version 3.6, etcd's gRPC interface does not reveal the quota. The latency of requests would not distinguish a
/// slow disk from a distant member.
final class EtcdMetrics: Sendable {
    struct Measurement: Sendable {
        var space: LogServer.Space?
        /// The mean duration of a sync, in the faster one of the last two intervals.
        var syncMilliseconds: Int64?
    }

    private static let interval = Duration.seconds(10)

    private let scheme: String
    private let client: ReplicaClient
    private let measurements = Lock<[String: Measurement]>([:])

    init(tls: EtcdConfiguration.TLS?, on loop: any EventLoop) {
        scheme = tls == nil ? "http" : "https"
        var own = HTTPClientTLS(
            authorityPath: tls?.authorityPath,
            certificatePath: tls?.certificatePath,
            privateKeyPath: tls?.privateKeyPath
        )
        own.settings = .init(prefix: "--")
        let files = TLSFiles.Paths(own)
        client = ReplicaClient(loop: loop, tls: { try TLSFiles(reading: files).clientContext() }, token: { nil })
    }

    /// The last measurement of the member at `endpoint`, which is empty if its metrics could not be read.
    subscript(endpoint: String) -> Measurement { measurements.withLock { $0[endpoint] } ?? Measurement() }

    /// Measures the member at `endpoint` regularly, until the task is cancelled.
    func scrapeUntilCancelled(_ endpoint: String) async {
        guard let url = URL(string: "\(scheme)://\(endpoint)/metrics") else { return }
        var totals: [(seconds: Double, count: Double)] = []
        repeat {
            let metrics = Data((try? await client.read(url, atMost: 5000))?.body ?? [])
            let seconds = Self.value(of: "etcd_disk_wal_fsync_duration_seconds_sum", in: metrics)
            let count = Self.value(of: "etcd_disk_wal_fsync_duration_seconds_count", in: metrics)
            totals = totals.suffix(2) + [(seconds ?? 0, count ?? 0)]
            let means = zip(totals, totals.dropFirst()).compactMap { before, after -> Int64? in
                guard after.count > before.count else { return nil }
                return Int64(
                    exactly: (1000 * (after.seconds - before.seconds) / (after.count - before.count)).rounded()
                )
            }
            let found = Measurement(
                space: Self.space(in: metrics),
                syncMilliseconds: means.count < 2 ? nil : means.min()
            )
            measurements.withLock { $0[endpoint] = found }
        } while (try? await Task.sleep(for: Self.interval)) != nil
    }

    private static func value(of name: String, in metrics: Data) -> Double? {
        guard let start = metrics.range(of: Data("\n\(name) ".utf8))?.upperBound else { return nil }
        return Double(String(decoding: metrics[start...].prefix { $0 != UInt8(ascii: "\n") }, as: UTF8.self))
    }

    private static func space(in metrics: Data) -> LogServer.Space? {
        func bytes(_ name: String) -> UInt64? { value(of: name, in: metrics).flatMap { UInt64(exactly: $0.rounded()) } }
        // A gRPC proxy has these metrics too, but with the value 0.
        guard let quota = bytes("etcd_server_quota_backend_bytes"), quota > 0,
            let size = bytes("etcd_mvcc_db_total_size_in_bytes"),
            let used = bytes("etcd_mvcc_db_total_size_in_use_in_bytes")
        else { return nil }
        return LogServer.Space(sizeBytes: size, usedBytes: used, quotaBytes: quota)
    }
}
#endif
