#if Etcd
import EtcdLog
import HoldfastCore
import HoldfastServerAPI
import Logging
import RaftApply

/// Ensures that only one process uses a replica's name.
///
/// Two replicas with the same name would overwrite each other's progress reports, and the log could then be trimmed of
/// entries that one of them still needs. A new process claims the name in etcd. If the previous holder is still
/// running, it takes the name back and marks the newcomer as refused, and the newcomer exits.
struct NodeName: Sendable {
    let log: EtcdLog
    let name: String
    /// The address of this process's HTTP API.
    let address: String
    let receivers: Receivers
    let pollIntervalMilliseconds: Int64
    private let process = String(UInt64.random(in: 0...(.max)), radix: 16)

    /// Holds the name, and keeps its record up to date, until the task is cancelled.
    ///
    /// - Throws: ``HoldfastError`` with `inUse` if another process has it.
    func keepAlive() async throws {
        var isKept = false
        while !Task.isCancelled {
            do throws(HoldfastError) {
                let present = try await log.node(name)
                if let present, present.refused == process { throw nameInUseError(by: present) }
                let digests = receivers.digests
                if let present, present.process == process {
                    isKept = true
                    var own = present
                    own.receivers = digests
                    if own != present { _ = try await log.setNode(name, to: own, from: present) }
                } else {
                    // The previous holder may have exited, so claim the name. If it is alive, it takes the name back.
                    let refused = isKept ? present?.process : nil
                    let own = NodeRecord(process: process, address: address, refused: refused, receivers: digests)
                    isKept = try await log.setNode(name, to: own, from: present) || isKept
                }
            } catch {
                guard error.code == .logUnavailable || error.code == .outcomeUnknown else { throw error }
            }
            try await Task.sleep(for: .milliseconds(pollIntervalMilliseconds))
        }
    }

    private func nameInUseError(by other: NodeRecord) -> HoldfastError {
        HoldfastError(
            code: .inUse,
            message:
                """
                Another process is already running the replica '\(name)', with its HTTP API at \(other.address). \
                Choose a different --name, or stop the other process first.
                """
        )
    }
}
#endif
