#if Etcd
import EtcdLog
import Holdfast
import Logging
import RaftApply

/// Reserves a replica's name for one process.
///
/// Two replicas with the same name would replace each other's reports. Then the log could delete entries that one of
/// them still needs. So the process that has the name refuses a later one, which then exits.
struct NodeName: Sendable {
    let log: EtcdLog
    let name: String
    /// The address of this process's HTTP API.
    let address: String
    let lookEveryMilliseconds: Int64
    private let process = String(UInt64.random(in: 0...(.max)), radix: 16)

    /// Holds the name until the task is cancelled.
    ///
    /// - Throws: ``HoldfastError`` with `inUse` if another process has it.
    func keep() async throws {
        var isKept = false
        while !Task.isCancelled {
            do throws(HoldfastError) {
                let present = try await log.node(name)
                if let present, present.refused == process { throw taken(by: present) }
                if present?.process != process {
                    // The process that has the name may have ended. If it has not, it takes the name back.
                    let refused = isKept ? present?.process : nil
                    let own = NodeRecord(process: process, address: address, refused: refused)
                    isKept = try await log.setNode(name, to: own, from: present) || isKept
                } else {
                    isKept = true
                }
            } catch {
                guard error.code == .logUnavailable || error.code == .outcomeUnknown else { throw error }
            }
            try await Task.sleep(for: .milliseconds(lookEveryMilliseconds))
        }
    }

    private func taken(by other: NodeRecord) -> HoldfastError {
        HoldfastError(
            code: .inUse,
            message:
                "Another process runs a replica with the name '\(name)'; its HTTP API is at \(other.address). Give this replica another "
                + "--name, or end the other process first."
        )
    }
}
#endif
