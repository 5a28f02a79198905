import ArgumentParser
import HoldfastCore
import HoldfastPlatform
import HoldfastStoreTools

struct Restore: ParsableCommand, Interruptible {
    static let configuration = CommandConfiguration(
        commandName: "restore",
        abstract: "Create a new store from a backup, with a new identity, and verify it.",
        discussion: """
            The new store has the state at the time of the backup, with the same identities but new positions. Entries \
            that were acknowledged after the backup are queued again, and writes that were accepted after it are \
            missing. The backup is not changed. Without --yes, only the plan is printed.

            The primary may have changed since the backup too. So the new store starts in a much higher epoch, all \
            regions are marked as needing a resynchronisation, and none gets a lease until you name the one with the \
            newest data with 'holdfast region clear-resync'. If --epoch says that no region or receiver has seen a \
            later epoch than the backup's, its primary continues, and only the others are marked. A store that uses \
            write-ahead replication marks no region, and continues from the most advanced database instead.

            With --up-to-date, the command moves a store instead: it marks nothing, and keeps the epoch and the \
            positions. The source is a closed store, a copy that was made after it was closed, or the directory of a \
            stopped replica. To leave replicas, stop the clients and all replicas but one. Run 'holdfast queues' on \
            that one, which makes it catch up, stop it with SIGTERM, and restore its directory. To start replicas \
            from a backup, use 'holdfast-node restore'.

            If the directory exists, its owner also owns the new store; otherwise you do. When you run as root, first \
            create the directory and make the service's user its owner.

            Example:
              holdfast restore /backups/store-2026-11-23 --to ./store --yes
            """
    )

    @Argument(help: "The directory of a backup, a store or a stopped replica.", completion: .directory)
    var backup: String
    @Option(help: "The new store's directory, which must be empty or not exist yet.", completion: .directory)
    var to: String
    @Option(
        help: ArgumentHelp(
            "The highest epoch that any region or receiver has seen (default: unknown).",
            valueName: "number"
        )
    )
    var epoch: UInt64?
    @Flag(help: "The source has every acknowledged write: mark no region, and keep all queues.")
    var upToDate = false
    @Flag(help: "Apply the plan (default: print it).")
    var yes = false
    @OptionGroup var format: FormatOption

    func validate() throws {
        try checkPath(backup, "The backup's directory")
        try checkPath(to)
    }

    var afterInterruption: String? {
        yes ? Interruption.leftIncomplete(to) : nil
    }

    func run() throws {
        let source = StoreLocation(backup).store
        let reader = try StoreReader.open(source)
        try checkNewDirectory(to)
        let review = try review(source, reader)
        guard yes else { return try printPlan(reader, review) }
        let identity = StoreID.random()
        let report = try StoreBackup.restore(source, to: to, as: identity, epochSeen: epoch, mayLackWrites: !upToDate)
        let state = try StoreReader.open(to).state()
        let marked = state.queues.filter(\.needsResync).map(\.region)
        let lacking =
            state.wal?.isStale == true
            ? "not known until the regions have reported; run: holdfast replication status \(shellQuoted(to))"
            : marked.isEmpty ? "none" : marked.text
        try format.forObject.print(
            [
                Field("store", to), Field("storeUUID", identity.description, as: "uuid"),
                Field("backup", backup, as: "restored from"), Field("entries", report.entries),
                Field("bytes", report.bytesAfter, as: "file size", bytesText(report.after)),
                Field("verified", true, "synced, and every checksum, position, counter and chain is correct"),
                Field("epoch", state.machine.epoch),
                Field("needsResync", marked, as: "lack later writes", lacking),
            ] + advice(review)
        )
    }

    /// Finds out what the new store would lack, and refuses a replica's directory if the operator can avoid that loss.
    private func review(_ source: String, _ reader: StoreReader) throws -> RestoreReview {
        let isReplica = source != backup
        if isReplica || upToDate, let user = try DirectoryLock.exclusiveHolder(of: source) {
            throw Failure(
                .inUse,
                "The \(isReplica ? "replica" : "service") in '\(backup)' is still running (\(user)), so the new store "
                    + "would lack its later writes. Nothing was changed. Stop \(isReplica ? "all replicas" : "it") "
                    + "first, or restore a backup."
            )
        }
        if upToDate, let cluster = try reader.withSnapshot({ (view) throws(HoldfastError) in try view.movedTo() }) {
            throw Failure(
                .usage,
                "'\(backup)' has moved into \(cluster), so it is not up to date. Nothing was changed. Restore the "
                    + "directory of a stopped replica, or omit --up-to-date."
            )
        }
        let superblock = try reader.superblock()
        let mayLag =
            superblock.mode != .local && superblock.backedUp == nil && !DirectoryLock.wasClosedCleanly(in: source)
        guard !upToDate || !mayLag else {
            throw Failure(
                .usage,
                "--up-to-date needs a replica that has shut down cleanly, because the files of a killed one can "
                    + "lack writes. Nothing was changed. Start the replica, let it catch up, and stop it with SIGTERM."
            )
        }
        let review = try reader.withSnapshot { (view) throws(HoldfastError) in
            try RestoreReview(of: view, toReplicas: false, epochSeen: epoch, mayLackWrites: !upToDate)
        }
        // A backup cannot be changed and may be all that is left, so its restore only warns.
        guard isReplica else { return review }
        try review.checkLimits(advice: "Raise the limits on the replicas first, or restore a backup of this replica.")
        guard review.discardedEntries == 0 else {
            throw Failure(
                .usage,
                "The replica may be behind its log, so the new store would reset the write-ahead log and discard "
                    + "\(counted(review.discardedEntries, "queued entry", "queued entries")). Nothing was changed. If "
                    + "the replica had caught up when it stopped, add --up-to-date. Otherwise restore a backup of it."
            )
        }
        return review
    }

    /// The fields that the plan and the result share: what to know and to do before the new store is used.
    private func advice(_ review: RestoreReview) -> [Field] {
        var warnings = review.warnings + review.exceededLimits.map { $0 + " Raise the limit before you use the store." }
        if let user = try? DirectoryLock.exclusiveHolder(of: backup) {
            warnings.append("The service of '\(backup)' is still running (\(user)).")
        }
        if review.awaitsPrimary {
            let command = "holdfast region clear-resync \(shellQuoted(to)) --region REGION"
            warnings.append("\(FailoverMachine.namingAdvice) Run: \(command)")
        }
        return [Field(json: "awaitsPrimary", review.awaitsPrimary), Field(json: "warnings", warnings)]
            + warnings.map { Field(text: "warning", $0) }
    }

    private func printPlan(_ reader: StoreReader, _ review: RestoreReview) throws {
        let superblock = try reader.superblock()
        let (entries, size) = (try reader.entryCount(), try reader.size())
        try format.forObject.printPlan(
            "write a new store with the backup's \(counted(entries, "entry", "entries")), under a new identity, "
                + "and verify it",
            [
                Field(json: "verb", "restore"), Field(json: "backup", backup), Field(json: "store", to),
                Field("ofStoreUUID", superblock.store.description, as: "backup of"),
                Field(json: "backedUpMs", superblock.backedUp),
                Field(text: "made", superblock.backedUp?.text ?? "not a backup, but a store in its current state"),
                Field(json: "entries", entries), Field("bytes", size, as: "needs at most", bytesText(size)),
            ] + advice(review),
            next: "holdfast restore \(shellQuoted(backup)) --to \(shellQuoted(to))"
                + "\(epoch.map { " --epoch \($0)" } ?? "")\(upToDate ? " --up-to-date" : "") --yes"
        )
    }
}
