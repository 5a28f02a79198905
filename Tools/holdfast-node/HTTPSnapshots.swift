#if Etcd
import Foundation
import HTTPTypes
import Holdfast
import HTTPTransport
import Hummingbird
import NIOCore
import Platform
import RaftApply

/// Transfers snapshots between members over their HTTP APIs.
struct HTTPSnapshots: SnapshotTransport {
    /// The directory with the snapshots that this member offers.
    private let local: DirectoryTransport
    /// The address at which other members reach this member's HTTP API, such as `http://10.0.0.1:7001`.
    let base: String
    private let client: ReplicaClient

    /// The beginning of the path of each snapshot.
    static let path = "/snapshots/"
    private static let pieceBytes = 256 << 10

    init(directory: String, _ endpoint: APIEndpoint) {
        local = DirectoryTransport(path: directory)
        (base, client) = (endpoint.base, ReplicaClient(credentials: endpoint.credentials))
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

    /// Downloads a file; returns nil, or the reason if the download failed.
    private func download(_ url: URL, to path: String) async -> String? {
        let part = path + ".part"
        defer { try? FileManager.default.removeItem(atPath: part) }
        do {
            // An earlier attempt may have left a part, if the process was killed.
            try Data().write(to: URL(fileURLWithPath: part))
            let file = try File(appendingTo: part)
            let status = try await client.get(url) { try file.write([UInt8]($0.readableBytesView)) }
            guard status == 200 else { return "the answer was \(status)" }
            try FileManager.default.moveItem(atPath: part, toPath: path)
            return nil
        } catch {
            return "\(error)"
        }
    }

    private static func unavailable(_ message: String) -> HoldfastError {
        HoldfastError(code: .logUnavailable, message: message + " The replica tries again.")
    }

    /// Answers a request for the file of a snapshot.
    func response(_ path: String) throws -> Response {
        let name = String(path.dropFirst(Self.path.count))
        guard !name.isEmpty, !name.contains("/"), !name.hasPrefix(".") else {
            throw BadRequest("'\(name)' is not the name of a snapshot.")
        }
        let file = URL(fileURLWithPath: local.path).appending(path: name)
        guard let size = try? FileManager.default.attributesOfItem(atPath: file.path)[.size] as? Int else {
            return Response(status: .notFound)
        }
        let body = ResponseBody(contentLength: size) { writer in
            // Reading blocks, so leave the event loop.
            try await withTaskExecutorPreference(globalConcurrentExecutor) {
                try await Self.send(file, size, to: &writer)
            }
        }
        return Response(status: .ok, body: body)
    }

    /// Sends a file; reads the next piece when the last one has left, so that memory use stays small.
    @concurrent private static func send(
        _ path: URL,
        _ count: Int,
        to writer: inout any ResponseBodyWriter
    ) async throws {
        let file = try FileHandle(forReadingFrom: path)
        defer { try? file.close() }
        var left = count
        while left > 0, let piece = try file.read(upToCount: min(left, pieceBytes)), !piece.isEmpty {
            left -= piece.count
            try await writer.write(ByteBuffer(bytes: piece))
        }
        // The error closes the connection, so that the client does not take a part for the complete file.
        guard left == 0 else { throw ChannelError.eof }
        try await writer.finish(nil)
    }
}
#endif
