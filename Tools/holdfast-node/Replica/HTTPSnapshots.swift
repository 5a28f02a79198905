#if Etcd
import Foundation
import HTTPTransport
import HoldfastCore
import HoldfastPlatform
import NIOCore
import RaftApply

/// Transfers snapshots between members over their HTTP APIs.
struct HTTPSnapshots: SnapshotTransport {
    /// The directory with the snapshots that this member offers.
    private let local: DirectoryTransport
    /// The address at which other members reach this member's HTTP API, such as `http://10.0.0.1:7001`.
    private let base: String
    private let client: ReplicaClient

    /// The URL path prefix under which snapshots are served.
    private static let path = "/snapshots/"

    init(directory: String, base: String, _ client: ReplicaClient) {
        local = DirectoryTransport(path: directory)
        (self.base, self.client) = (base, client)
    }

    func offer(_ path: String, _ manifest: SnapshotManifest) async throws(HoldfastError) -> SnapshotManifest {
        var offered = try await local.offer(path, manifest)
        offered.location = base + Self.path + offered.location
        return offered
    }

    func fetch(_ manifest: SnapshotManifest, to path: String) async throws(HoldfastError) {
        guard let url = URL(string: manifest.location), url.postFault == nil else {
            throw Self.unavailable("The snapshot's manifest has no valid address: '\(manifest.location)'.")
        }
        if let reason = await download(url, to: path) {
            throw Self.unavailable("The snapshot could not be fetched from '\(manifest.location)': \(reason).")
        }
    }

    func discardSnapshots(of member: String, before index: UInt64) { local.discardSnapshots(of: member, before: index) }

    /// Downloads a file; returns nil, or the reason if the download failed.
    private func download(_ url: URL, to path: String) async -> String? {
        let part = path + ".part"
        defer { try? FileManager.default.removeItem(atPath: part) }
        do {
            // Truncate any partial file that a killed process has left behind.
            try Data().write(to: URL(fileURLWithPath: part))
            let file = try File(appendingTo: part)
            let status = try await client.get(url) { try file.write([UInt8]($0.readableBytesView)) }
            guard status == 200 else { return "the response had HTTP status \(status)" }
            try FileManager.default.moveItem(atPath: part, toPath: path)
            return nil
        } catch {
            return "\(error)"
        }
    }

    private static func unavailable(_ message: String) -> HoldfastError {
        HoldfastError(code: .logUnavailable, message: message + " The replica will retry.")
    }

    /// Returns the local path of the snapshot file `name`, which this replica serves to the other replicas.
    func file(named name: String) -> String { local.path + "/" + name }
}
#endif
