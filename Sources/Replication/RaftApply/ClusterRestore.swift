internal import HoldfastCore
internal import HoldfastPlatform
private import HoldfastStoreTools
private import Logging
package import RegionFailover
internal import ReplayFormat
package import ReplayStore

/// Bootstraps a new cluster from a closed store or a backup, by writing the first replica and creating the log.
///
/// Each step is durable before the next one begins. Creating the log is the last step and the commit point:
///
/// 1. The file `RESTORE` in the directory records the request and the log's identity, so that a retry can resume.
/// 2. The source is copied to the replica's store.
/// 3. A local store is marked as moved. It has been locked since before the copy, so the copy has all its writes.
/// 4. The copy becomes the replica's current store.
/// 5. The log is created. Until then, the replica refuses to start, because no log has its identity.
package struct ClusterRestore: Sendable {
    /// A summary of the restored state with which the new cluster starts.
    package struct Outcome: Sendable {
        package let epoch: UInt64
        package let actingPrimary: RegionID
        package let entries: UInt64
        package let needsResync: [RegionID]
        /// Whether the source was a local store, which now refuses changes.
        package let hasMoved: Bool
        /// Whether an operator must name the primary.
        package let awaitsPrimary: Bool
        package let warnings: [String]
        /// The identity of the log that the source belongs to; nil for a local store or its backup.
        package let sourceLog: [UInt8]?
    }

    /// The properties of the source, read from one consistent snapshot.
    private struct Source: Sendable {
        let superblock: Superblock
        let machine: FailoverMachine.Snapshot
        let queues: [QueueStatistics]
        let movedTo: String?

        var isLocalStore: Bool { superblock.mode == .local && superblock.backedUp == nil }

        /// A name for the source, by which a retry of the restore recognises it.
        ///
        /// The name of a backup or a replica includes a time, to distinguish copies of one store. The name of a local
        /// store does not, so it stays the same when the store changes or is marked as moved.
        var name: String {
            let time = superblock.backedUp ?? machine.time
            return "\(superblock.store)" + (isLocalStore || movedTo != nil ? "" : " at \(time.milliseconds)")
        }
    }

    private static let record = "RESTORE"
    /// The log index that is assigned to the restored state; all entries of the new log get higher indices.
    private static let baseIndex = RaftRows.Applied.restoredIndex

    private let source: String
    private let destination: String
    private let epochSeen: UInt64?
    private let log: any NewLog

    /// Describes a restore, without changing anything.
    ///
    /// - Parameters:
    ///   - source: A store, a backup, or the directory of a replica.
    ///   - destination: The directory of the new replica.
    ///   - epochSeen: The highest epoch that any region or receiver has seen; nil if that is unknown.
    ///   - log: The log, which must not exist yet.
    /// - Throws: `HoldfastError`, if the source is the directory of a replica that cannot be read.
    package init(of source: String, to destination: String, epochSeen: UInt64?, _ log: any NewLog) throws(HoldfastError)
    {
        try DataFile.checkLibrary()
        let isReplica = FileSystem.exists(source + "/" + ReplicaDirectory.pointer)
        let current = isReplica ? try ReplicaDirectory(source).currentStoreName() : nil
        self.source = current.map { source + "/" + $0 } ?? source
        (self.destination, self.epochSeen, self.log) = (destination, epochSeen, log)
    }

    package func run() async throws(HoldfastError) -> Outcome {
        // Lock the source before inspecting it, because the files of a running replica lag behind its log.
        let isBackup = try StoreReader.open(source).withSnapshot { (view) throws(HoldfastError) in
            view.superblock.backedUp != nil
        }
        if !isBackup, try !StoreReservation.acquire(source, LockWait(milliseconds: 0)) { throw inUse }
        let found = try Self.readSource(source)
        let request = "\(found.name) above epoch \(epochSeen.map { "\(max($0, found.machine.epoch))" } ?? "unknown")"
        let (recorded, existing) = (try recordedIdentity(for: request), try await log.existingIdentity())
        guard existing == nil || existing == recorded else { throw logExists }
        var identity = recorded ?? []
        if recorded == nil { identity = try await log.generateIdentity() }
        let cluster = "the cluster with the log \(identity.hex) (\(log.name))"
        let moves = found.isLocalStore || found.movedTo?.contains(identity.hex) == true
        try checkForGaps()
        // A local store that has missed an epoch is an old copy, so it is restored like a backup. That would discard
        // the queues of a write-ahead log, which the review refuses.
        let mayLackWrites = !moves || epochSeen ?? 0 > found.machine.epoch && !found.superblock.hasWAL
        let review = try review(found, moves: moves, mayLackWrites: mayLackWrites)

        let parent = FileSystem.parent(of: destination)
        if !FileSystem.exists(parent) {
            try system { () throws(SystemError) in
                try FileSystem.makeDirectory(parent)
                try FileSystem.syncDirectoryEntry(of: parent)
            }
        }
        let directory = try ReplicaDirectory(destination)
        if recorded == nil { try directory.write("\(identity.hex) \(request)\n", to: Self.record) }
        let reading = SystemTime().reading
        let storeTime = StoreClock.resumed(found.superblock.clock, stored: found.machine.time, oldest: nil, reading)
            .clock
        let now = max(reading.wall, storeTime.now(reading.elapsed))
        var store = try directory.currentStoreName()
        // If this replica has applied entries but its log no longer exists, do not create a log with the same identity:
        // other replicas may still have the state of the lost log.
        if existing == nil, let store, try Self.appliedIndex(directory.storePath(store)) != Self.baseIndex {
            throw directoryIsUsed
        }
        // Make the copy if there is none yet. Repeat it for a local store that is not yet marked as moved, because that
        // store may have accepted writes since an earlier attempt.
        if existing == nil, store == nil || found.isLocalStore {
            let name = try directory.nextName()
            try copy(to: directory.storePath(name), identity, now: now, mayLackWrites: mayLackWrites)
            if found.isLocalStore { try await markMoved(to: cluster, at: now) }
            try directory.setCurrentStore(name)
            directory.removeOthers(than: name, cluster: identity)
            store = name
        }
        guard let store else { throw logExists }
        if existing == nil {
            let id = ProposalID(session: SessionID(index: 0, nonce: 1), sequence: 0)
            let first = CommandEnvelope(
                id: id,
                respondedBelow: 0,
                now: now,
                kind: CommandEnvelope.openSession,
                payload: []
            )
            try await log.create(identity, trimmedThrough: Self.baseIndex, first: first)
        }
        return try Self.outcome(directory.storePath(store), from: found, review, hasMoved: moves)
    }

    // MARK: Steps

    private func copy(to path: String, _ identity: [UInt8], now: Timestamp, mayLackWrites: Bool) throws(HoldfastError) {
        // The restored store may use every feature of this version, so record the newest command version, which makes
        // replicas with an older program refuse the store.
        let applied = RaftRows.Applied.restored(at: now, version: FailoverCommand.versionMax)
        let store = FailoverStateMachine.storeID(of: identity)
        var restoration = Restoration(store, epochSeen: epochSeen, mayLackWrites: mayLackWrites)
        let clock = try StoreReader.open(source).withSnapshot { (view) throws(HoldfastError) in
            try view.clockForReplicas(at: SystemTime().reading)
        }
        restoration.log = Restoration.Log(cluster: identity, applied: applied, clock: clock)
        // A later attempt could not tell an incomplete store from another program's directory.
        let parent = FileSystem.parent(of: path)
        let scratch = try system { () throws(SystemError) in try ScratchDirectory(in: parent) }
        defer { scratch.remove() }
        _ = try StoreCompact.copy(from: source, to: scratch.path + "/store", Rewriting(.restored(restoration)))
        try system { () throws(SystemError) in
            try FileSystem.rename(scratch.path + "/store", to: path)
            try FileSystem.syncDirectory(parent)
        }
    }

    private func markMoved(to cluster: String, at time: Timestamp) async throws(HoldfastError) {
        let (store, _) = try await ReplayStore.open(source, .existing, options: StoreOptions(logger: .silent)) {
            (transaction) throws(HoldfastError) in try transaction.markMoved(to: cluster, at: time)
        }
        await store.close()
    }

    /// The log identity that an earlier attempt generated; nil if the directory is unused.
    private func recordedIdentity(for request: String) throws(HoldfastError) -> [UInt8]? {
        let names = (try? FileSystem.names(in: destination)) ?? []
        guard names.contains(where: { $0 != Self.record + ".new" }) else { return nil }
        let line = try ReplicaDirectory(destination).text(of: Self.record, atMost: 1024) ?? ""
        let digits = Array(line.prefix { $0 != " " })
        guard line == "\(String(digits)) \(request)\n" else { throw directoryIsUsed }
        return stride(from: 1, to: digits.count, by: 2).compactMap { UInt8(String(digits[($0 - 1)...$0]), radix: 16) }
    }

    // MARK: Reading and validating the source

    private static func readSource(_ path: String) throws(HoldfastError) -> Source {
        try StoreReader.open(path).withSnapshot { (view) throws(HoldfastError) in
            guard try !view.hasNoDeployment() else { throw HoldfastError.noDeployment.at(path) }
            let rows = try view.regionRows()
            return Source(
                superblock: view.superblock,
                machine: try MachineRows.load(rows.map(\.0), rows: try view.machineRows()),
                queues: rows.map { QueueStatistics($0.0, $0.1) },
                movedTo: try view.movedTo()
            )
        }
    }

    private static func appliedIndex(_ path: String) throws(HoldfastError) -> UInt64 {
        try StoreReader.open(path).withSnapshot { (view) throws(HoldfastError) in
            try RaftRows.Applied.read(try view.row(RaftRows.appliedKey, in: .raft)).index
        }
    }

    private static func outcome(_ path: String, from source: Source, _ review: RestoreReview, hasMoved: Bool)
        throws(HoldfastError) -> Outcome
    {
        let store = try readSource(path)
        let machine: FailoverMachine
        do throws(FailoverError) { machine = try FailoverMachine(restoring: store.machine) } catch {
            throw HoldfastError(error)
        }
        let sourceLog: [UInt8]? = if case .replicated(let cluster) = source.superblock.mode { cluster } else { nil }
        return Outcome(
            epoch: machine.epoch,
            actingPrimary: machine.actingPrimary,
            entries: store.queues.reduce(0) { $0 + $1.entries },
            needsResync: store.queues.filter(\.needsResync).map(\.region),
            hasMoved: hasMoved,
            awaitsPrimary: review.awaitsPrimary,
            warnings: review.warnings,
            sourceLog: sourceLog
        )
    }

    private func review(_ found: Source, moves: Bool, mayLackWrites: Bool) throws(HoldfastError) -> RestoreReview {
        let review = try StoreReader.open(source).withSnapshot { (view) throws(HoldfastError) in
            try RestoreReview(of: view, toReplicas: true, epochSeen: epochSeen, mayLackWrites: mayLackWrites)
        }
        // A store that an earlier attempt has marked as moved passed this check then, and can no longer be changed.
        if found.isLocalStore {
            try review.checkLimits(advice: "Raise the limits with 'holdfast region limits STORE' first.")
        } else if !moves {
            try review.checkLimits(advice: "Use 'holdfast restore', raise the limits of that store, and migrate it.")
        }
        return review
    }

    /// Refuses a queue that lacks positions which no operator has removed.
    ///
    /// A replica treats such a gap as damage to its own disk and needs a snapshot, but every replica would have it.
    private func checkForGaps() throws(HoldfastError) {
        let damaged = try StoreReader.open(source).withSnapshot { (view) throws(HoldfastError) -> RegionID? in
            for (region, row) in try view.regionRows() where row.hasGaps {
                var positions = row.entries
                try view.forEachRemoval(of: region, queue: row.number, from: row.headPosition) { gap in
                    positions += UInt64(gap.count)
                    return true
                }
                if positions != row.nextPosition - row.headPosition { return region }
            }
            return nil
        }
        guard let damaged else { return }
        throw HoldfastError(
            code: .damaged,
            message:
                "The queue of region '\(damaged)' in '\(source)' has a gap from a recovery, which replicas cannot skip. "
                + "Nothing was changed. Deliver that queue from a local store first."
        )
    }

    private var directoryIsUsed: HoldfastError {
        HoldfastError(
            code: .alreadyExists,
            message:
                "'\(destination)' already contains a replica, or a restore that used a different source or epoch. "
                + "Nothing was changed. Choose a new directory."
        )
    }

    private var inUse: HoldfastError {
        HoldfastError(
            code: .inUse,
            message:
                "Another process has '\(source)' open, and the cluster would lack its later writes. Nothing was changed. "
                + "Stop that process, or start from a backup."
        )
    }

    private var logExists: HoldfastError {
        HoldfastError(
            code: .alreadyExists,
            message:
                "There is a log in \(log.name) already. Nothing was changed. Choose another prefix, and start the replicas "
                + "only after the restore."
        )
    }
}
