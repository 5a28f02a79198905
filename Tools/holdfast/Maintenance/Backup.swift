import ArgumentParser
import HoldfastCore
import HoldfastPlatform
import HoldfastStoreTools

struct Backup: ParsableCommand, Interruptible {
    static let configuration = CommandConfiguration(
        commandName: "backup",
        abstract: "Create a verified backup of a store, even while it is in use.",
        discussion: """
            The backup is a snapshot of the store as of one commit, and contains every write that was acknowledged \
            before the command began. If a running replica cannot confirm that it is up to date, the backup is still \
            made, but the exit code is 75. A read transaction stays open during the copy, so the data file of a store \
            that is being written can grow. Free pages are not copied.

            The command succeeds only after the files and their directory are synced and a full check finds no error. \
            If it is killed, it leaves either no backup or an incomplete one, which every command refuses. Run the \
            command again: it replaces the incomplete copy, and removes an abandoned download.

            A backup can be read like a store (info, records, check, dump, digest, diff), but never changes. 'holdfast \
            restore' creates a store from it. A copy made with 'cp -a' is not verified and has the same identity as \
            the original, so never let services use both.

            With a URL, the node first writes the copy to its own disk, and this machine needs free space for twice \
            the size of the backup.

            Examples:
              holdfast backup ./store --to /backups/store-2026-11-23
              holdfast backup https://node.example:7001 --to /backups/store-2026-11-23
            """
    )

    @OptionGroup var argument: StorePath
    @Option(help: "The backup's directory, which must be empty or not exist yet.", completion: .directory)
    var to: String
    @OptionGroup var format: FormatOption

    var afterInterruption: String? {
        "Its source is unchanged. '\(to)' may hold an incomplete copy. Run the command again, which removes what it left."
    }

    func validate() throws {
        guard !RemoteNode.isURL(to) else { throw ValidationError("--to needs a directory, not a URL.") }
    }

    func run() throws {
        guard !RemoteNode.isURL(argument.given) else { return try download() }
        ScratchDirectory.removeAbandoned(in: FileSystem.parent(of: to))
        let staleness = argument.waitForReplica(milliseconds: 30_000)
        try copy(argument.store)
        try staleness?.throwIfTemporary("The backup")
    }

    /// Downloads the node's data file to a scratch directory beside `--to`, then makes a verified backup of that copy.
    private func download() throws {
        try checkNewDirectory(to)
        let scratch = try system { () throws(SystemError) in try ScratchDirectory(in: FileSystem.parent(of: to)) }
        defer { scratch.remove() }
        try RemoteNode(argument.given).downloadBackup(to: scratch.path + "/" + DataFile.name)
        try copy(scratch.path)
    }

    private func copy(_ store: String) throws {
        // Open the source first, so that a missing store creates no directory.
        let reader = try StoreReader.open(store)
        try checkNewDirectory(to)
        let identity = try reader.superblock().store
        if try DirectoryLock.exclusiveHolder(of: store) != nil {
            errorOutput(
                "The store is in use: a read transaction stays open until the copy is written, so the store's file "
                    + "can grow."
            )
        }
        let now = Timestamp(milliseconds: System.wallMilliseconds)
        let report = try StoreBackup.make(of: store, at: to, time: now)
        try format.forObject.print([
            Field("backup", to), Field("storeUUID", identity.description, as: "of store"),
            Field(json: "backedUpMs", now), Field("entries", report.entries), Field(json: "bytes", report.bytesAfter),
            Field(text: "file size", "\(bytesText(report.before)) -> \(bytesText(report.after))"),
            Field("verified", true, "synced, and every checksum, position, counter and chain is correct"),
        ])
    }
}

extension StoreCompact.Report {
    var before: UInt64 { UInt64(max(0, bytesBefore)) }
    var after: UInt64 { UInt64(max(0, bytesAfter)) }
}
