import ArgumentParser
import Holdfast
import StoreTools

struct Restore: ParsableCommand, Interruptible {
    static let configuration = CommandConfiguration(
        commandName: "restore",
        abstract: "Create a new store from a backup, with a new identity, and verify it.",
        discussion: """
            The new store has the state at the time of the backup, including the positions and the identities of \
            accepted writes. Entries that were acknowledged after the backup are queued again. Writes that the \
            original store accepted after the backup are missing, and can be appended again. Because of them, every \
            region except the acting primary is marked as needing a resynchronisation. A store that uses write-ahead \
            replication marks no region, and continues from the most advanced database instead. The backup is not \
            changed. Without --yes, only the plan is printed.

            The backup of a replica is also restored as a local store. To start replicas from a backup, use \
            'holdfast-node restore'.

            If the primary has changed since the backup, the receivers have seen a higher epoch than the backup's, and \
            they reject the new store. To prevent this, pass --epoch with the highest epoch that any region or \
            receiver has seen. The new store then starts above it.

            If the directory exists, its owner also owns the new store; otherwise you do. When you run as root, first \
            create the directory and make the service's user its owner.

            Example:
              holdfast restore /backups/store-2026-11-23 --to ./store --epoch 7 --yes
            """
    )

    @Argument(help: "The directory of a backup or a store.", completion: .directory)
    var backup: String
    @Option(help: "The new store's directory, which must be empty or not exist yet.", completion: .directory)
    var to: String
    @Option(
        help: ArgumentHelp(
            "The highest epoch that any region or receiver has seen (default: keep the backup's epoch).",
            valueName: "number"
        )
    )
    var epoch: UInt64?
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
        let reader = try StoreReader.open(backup)
        try checkNewDirectory(to)
        guard yes else { return try printPlan(reader) }
        let identity = StoreID.random()
        let report = try StoreBackup.restore(backup, to: to, as: identity, epochSeen: epoch)
        let state = try StoreReader.open(to).state()
        let marked = state.queues.filter(\.needsResync).map(\.region)
        let lacking =
            state.wal != nil
            ? "not known until the regions have reported; run: holdfast replication status \(shellQuoted(to))"
            : marked.text
        try format.forObject.print([
            Field("store", to), Field("storeUUID", identity.description, as: "uuid"),
            Field("backup", backup, as: "restored from"), Field("entries", report.entries),
            Field("bytes", report.bytesAfter, as: "file size", bytesText(report.after)),
            Field("verified", true, "synced, and every checksum, position, counter and chain is correct"),
            Field("epoch", state.machine.epoch),
            Field("needsResync", marked, as: "lack later writes", lacking),
        ])
    }

    private func printPlan(_ reader: StoreReader) throws {
        let superblock = try reader.superblock()
        let (entries, size) = (try reader.entries(), try reader.size())
        try format.forObject.printPlan(
            "write a new store with the backup's \(entries) entries, under a new identity, and verify it",
            [
                Field(json: "verb", "restore"), Field(json: "backup", backup), Field(json: "store", to),
                Field("ofStoreUUID", superblock.store.description, as: "backup of"),
                Field(json: "backedUpMs", superblock.backedUp),
                Field(text: "made", superblock.backedUp?.text ?? "not a backup, but a store in its current state"),
                Field(json: "entries", entries), Field("bytes", size, as: "needs at most", bytesText(size)),
            ],
            next: "holdfast restore \(shellQuoted(backup)) --to \(shellQuoted(to))"
                + "\(epoch.map { " --epoch \($0)" } ?? "") --yes"
        )
    }
}
