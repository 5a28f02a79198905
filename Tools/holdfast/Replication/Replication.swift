import ArgumentParser
import HoldfastCore

struct Replication: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "replication",
        abstract: "Show and repair the write-ahead log that keeps the regions' databases in sync.",
        discussion: """
            To add or rebuild a region, stop it, verify a healthy region with 'check-source', copy the healthy \
            region's database to it, and start it again. For example:
              holdfast replication status ./store
              holdfast replication check-source ./store --region us-east-1
            """,
        subcommands: [Status.self, Verify.self, CheckSource.self, Skip.self, Reset.self, Stop.self]
    )
}

extension QueueStatistics {
    /// The last log index that the region has acknowledged, provided that its queue holds all later entries up to
    /// `head`.
    func acknowledgedIndex(head: WALPosition) -> UInt64 { head.index - min(head.index, entries) }
}

extension StoreState {
    /// The write-ahead log of the store at `path`; throws if it has none.
    func requireWAL(_ path: String) throws(HoldfastError) -> WALState {
        guard let wal else { throw .noWAL.at(path) }
        return wal
    }

    /// The regions that have yet to report their database's position to the log reset in progress.
    var awaitedRegions: [RegionID] { wal?.awaited(among: queues.map(\.region)) ?? [] }

    /// What is wrong with a region's database, and what to do about it; nil if it follows the write-ahead log.
    func walProblem(of queue: QueueStatistics, in store: String) -> (finding: String, action: String)? {
        guard let wal else { return nil }
        let (path, database) = (shellQuoted(store), "Its database \(wal.diagnosis(of: queue.region)).")
        if awaitedRegions.contains(queue.region) {
            let finding = "The log is being reset, and writes are blocked until this region has responded. \(database)"
            guard !wal.isStale else { return (finding, "Start the service that has this store.") }
            return (
                finding,
                "Start the region with its own database. If that database is lost, run: holdfast replication skip "
                    + "\(path) --region \(queue.region)"
            )
        }
        guard queue.needsResync else { return nil }
        let finding = "This region needs a resync, and cannot become the primary. \(database)"
        let healthy = regions.filter { !$0.queue.needsResync }
        guard let source = healthy.first(where: { $0.status.state == .healthy }) ?? healthy.first else {
            return (
                finding,
                "No database matches the log. To continue from the most advanced one, run: "
                    + "holdfast replication reset \(path)"
            )
        }
        return (
            finding,
            "Stop the region, replace its database with a copy of that of \(source.queue.region), and start it. Before "
                + "you copy, run: holdfast replication check-source \(path) --region \(source.queue.region)"
        )
    }
}
