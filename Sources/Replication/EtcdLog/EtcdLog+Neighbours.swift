#if Etcd
internal import FoundationEssentials
internal import HoldfastEtcdProtocol
internal import RaftApply
internal import SwiftProtobuf

// A restore looks for replicas of the cluster that it replaces. A store records the identity of its log, but not the
// prefix, so the other logs have to be found by their keys.

extension EtcdLog {
    /// A log under another prefix of the same etcd.
    package struct Neighbour: Sendable {
        package let prefix: String
        package let identity: [UInt8]
        /// The names of the replicas that are running.
        package var members: [String] = []
    }

    /// The maximum number of requests in the search for other logs, each of which lists 1,000 keys.
    private static let searchRequestsMax = 100

    /// Returns the other logs whose replicas publish a report within `interval`, without changing anything.
    ///
    /// This compares revisions, so it does not depend on the replicas' clocks. It throws if the user may not read all
    /// keys of etcd.
    package func runningNeighbours(within interval: Duration) async throws -> [Neighbour] {
        let start = try await read(keys.logID).header.revision
        var logs = try await neighbours()
        if !logs.isEmpty { try await Task.sleep(for: interval) }
        for index in logs.indices {
            logs[index].members = try await members(of: LogKeys(prefix: logs[index].prefix), reportedAfter: start)
        }
        return logs.filter { !$0.members.isEmpty }
    }

    private func members(of log: LogKeys, reportedAfter revision: Int64) async throws -> [String] {
        var names: [String] = []
        try await cluster.forEachPage(of: log.members, limit: 256, keysOnly: true) { page, _ in
            for report in page where report.modRevision > revision {
                names.append(String(decoding: report.key.dropFirst(log.members.start.bytes.count), as: UTF8.self))
            }
        }
        return names
    }

    /// The other logs on which a replica has ever run.
    private func neighbours() async throws -> [Neighbour] {
        let root = LogKeys(prefix: "")
        let suffix = root.logID.bytes
        var (start, found) = (root.all.start, [Neighbour]())
        for _ in 0..<Self.searchRequestsMax {
            let request = WireRangeRequest.with {
                ($0.key, $0.rangeEnd) = (Data(start.bytes), Data(root.all.end.bytes))
                ($0.limit, $0.keysOnly) = (1000, true)
            }
            let names = try await cluster.range(request).kvs.map { Array($0.key) }
            guard let last = names.last else { break }
            start = Key(bytes: last).next
            guard let name = names.first(where: { $0.suffix(suffix.count).elementsEqual(suffix) }) else { continue }
            let prefix = String(decoding: name.dropLast(suffix.count), as: UTF8.self)
            let other = LogKeys(prefix: prefix)
            // The entries follow the log's ID in key order. Skip them, because there can be millions.
            start = other.entries.end
            guard other.logID != keys.logID, try await !members(of: other, reportedAfter: 0).isEmpty else { continue }
            let reply = try await read(other.logID)
            guard let id = reply.kvs.first else { continue }
            found.append(Neighbour(prefix: prefix, identity: Self.identity(Array(id.value), reply.header)))
        }
        return found
    }
}
#endif
