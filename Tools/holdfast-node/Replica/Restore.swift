#if Server
import ArgumentParser
import Foundation
import HoldfastCore
import HoldfastPlatform
import HoldfastTextFormats
import HoldfastToolOptions
import Logging
import RaftApply
#if Etcd
import EtcdLog
#endif

/// Creates a new cluster with the content of a store or a backup.
struct Restore: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        abstract: "Start a new cluster from a store or a backup.",
        discussion: """
            This command writes the directory of the first replica, and creates the log under an unused prefix in \
            etcd. The new cluster keeps the queues, dead letters, write identities, settings and history. Afterwards, \
            start one replica with that directory and the others with empty directories. If the command is \
            interrupted, run it again.

            A local store must be closed first. It is migrated into the cluster with its epoch, and rejects changes \
            from then on. A backup or a replica's directory is left unchanged. Because such a copy may lack later \
            writes, the regions are marked and the epoch is raised, as 'holdfast help restore' describes.

            Stop all old replicas first. The command warns about those that it finds running on the same etcd.

            Examples:
              holdfast-node restore ./data --to ./r1 --etcd 127.0.0.1:2379
              holdfast-node restore ./backup --to ./r1 --etcd 127.0.0.1:2379 --prefix holdfast-2/ --epoch 7
            """
    )

    @Argument(help: "A closed store, a backup, or the directory of a stopped replica.", completion: .directory)
    var source: String
    @Option(help: "The directory of the first replica; created if it is missing.", completion: .directory)
    var to: String
    @Option(
        help: ArgumentHelp(
            "The highest epoch that any region or receiver has seen (default: unknown).",
            valueName: "number"
        )
    )
    var epoch: UInt64?
    @OptionGroup(title: "The new log")
    var etcd: EtcdOptions

    func validate() throws {
        guard etcd.etcd != nil else {
            throw ValidationError(
                "Give the etcd endpoints with --etcd. To restore a local store, use 'holdfast restore'."
            )
        }
        guard !source.isEmpty, !to.isEmpty else {
            throw ValidationError("The source and --to must not be empty. Give a path for each.")
        }
        try refuseDash(asDirectory: to)
        guard !FileSystem.exists(to + "/" + DataFile.name) else {
            throw ValidationError("'\(printable(to))' contains a local store. Choose a new directory with --to.")
        }
    }

    #if Etcd
    func run() async throws {
        if let advice = BackupFile.advice(for: source) { throw Failure(.notFound, advice) }
        let (outcome, running): (ClusterRestore.Outcome, [EtcdLog.Neighbour])
        do {
            (outcome, running) = try await restore(etcd.etcd ?? "")
        } catch let error as HoldfastError {
            let isTemporary = [.inUse, .logUnavailable, .outcomeUnknown].contains(error.code)
            throw isTemporary ? Failure(.inUse, "\(error) Then run this command again.") : Failure(error)
        }
        let primary = outcome.awaitsPrimary ? "not known yet" : outcome.actingPrimary.rawValue
        var lines = [
            "The new cluster has \(outcome.entries) queued writes. Its acting primary is \(primary), in epoch \(outcome.epoch)."
        ]
        if outcome.hasMoved { lines.append("'\(source)' has moved into the cluster, and now rejects changes.") }
        if !outcome.needsResync.isEmpty {
            let regions = outcome.needsResync.map(\.rawValue).joined(separator: ", ")
            lines.append("These regions may be missing writes, and need a resynchronisation: \(regions).")
        }
        lines.append(
            """
            Start one replica with '\(to)' and the others with empty directories. Give all of them the same --etcd \
            and --prefix as this command.
            """
        )
        if outcome.awaitsPrimary {
            lines.append("\(FailoverMachine.namingAdvice) Run: holdfast region clear-resync URL --region REGION")
        }
        lines.append("Keep '\(source)' until 'holdfast-node status' shows that all replicas have caught up.")
        lines += outcome.warnings.map { "Warning: " + $0 }
        lines += running.map { log in
            "Warning: These replicas are still running under the prefix '\(log.prefix)': \(log.members.joined(separator: ", ")). "
                + (log.identity == outcome.sourceLog
                    ? "They belong to the source's cluster, and the new one lacks the writes that they accept. Stop them."
                    : "If they serve the same regions, stop them.")
        }
        print(lines.map { printable($0) }.joined(separator: "\n"))
    }

    private func restore(_ endpoints: String) async throws -> (ClusterRestore.Outcome, [EtcdLog.Neighbour]) {
        let log = try EtcdLog(etcd.configuration(endpoints), logger: .silent)
        let origin = FileSystem.exists(source + "/replica") ? source + "/replica" : source
        do {
            let restore = try ClusterRestore(of: origin, to: to + "/replica", epochSeen: epoch, log)
            let outcome = try await restore.run()
            // Replicas report once a second by default. The search is best effort: a user who may read only this prefix
            // still gets the general warning.
            let running = outcome.hasMoved ? nil : try? await log.runningNeighbours(within: .milliseconds(2500))
            await log.close()
            return (outcome, running ?? [])
        } catch {
            await log.close()
            throw error
        }
    }
    #else
    func run() throws { throw ValidationError("This build has no etcd support. Rebuild with --traits Etcd.") }
    #endif
}
#endif
