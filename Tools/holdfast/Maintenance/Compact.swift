import ArgumentParser
import HoldfastCore
import HoldfastPlatform
import HoldfastStoreTools

struct Compact: ParsableCommand, Interruptible {
    static let configuration = CommandConfiguration(
        commandName: "compact",
        abstract: "Rewrite a store's file without free space, and merge small blocks.",
        discussion: """
            --to does not change the store. The copy of a closed store has the same identity and can replace it: from \
            then on, write to only one of the two. If a process has the store open, or changes it during the command, \
            the copy lacks its later writes. The result is then a backup, which only 'holdfast restore' makes writable.

            --in-place requires that no process has the store open. It writes the new file next to the old one, syncs \
            it, and renames it. If the command is killed, the store has either the complete old file or the complete \
            new one. The new file keeps the old file's owner, even if root runs the command. Without --yes, only the \
            plan is printed.

            Adjacent blocks of a queue are merged into blocks of up to 256 entries and 64 KiB. --level recompresses \
            every block. --train-dictionary also does so, after training a 4 KiB zstd dictionary on the queued \
            entries, which needs a few hundred of them. Later small appends use the dictionary.

            The new file contains no data from entries that have left their queue, except for dead letters and the \
            damaged blocks that 'lost' lists. Because a dictionary contains fragments of values, an existing one is \
            retrained on the queued entries, or removed if there are too few.

            Examples:
              holdfast compact ./store --in-place --train-dictionary --yes
              holdfast compact ./store --to /other-disk/store
            """
    )

    @OptionGroup var argument: StoreArgument
    @Option(help: "The directory of the new store, which is created.", completion: .directory)
    var to: String?
    @Flag(help: "Replace the store's data file instead of writing a copy.")
    var inPlace = false
    @Option(help: "The zstd level for every block, 1 to 19 (default: 3 for merged blocks; others stay unchanged).")
    var level: Int?
    @Flag(help: "Train a dictionary on the queued entries, and compress every block with it.")
    var trainDictionary = false
    @Flag(help: "Apply --in-place (default: print the plan).")
    var yes = false
    @OptionGroup var format: FormatOption

    func validate() throws {
        guard (to == nil) == inPlace else { throw ValidationError("Give either --to DIRECTORY or --in-place.") }
        guard level.map({ (1...19).contains($0) }) ?? true else { throw ValidationError("--level must be 1 to 19.") }
    }

    var afterInterruption: String? {
        to.map(Interruption.leftIncomplete)
            ?? "The store is complete, in its old or its new file. Run the command again."
    }

    func run() throws {
        if inPlace, !yes { return try printPlan() }
        if let to {
            // Open the source first, so that a missing store creates no directory.
            _ = try argument.openReader()
            try checkNewDirectory(to)
        }
        var rewriting = Rewriting()
        rewriting.mergesBlocks = true
        rewriting.level = level
        rewriting.trainsDictionary = trainDictionary
        let report =
            if let to { try StoreCompact.copy(from: argument.store, to: to, rewriting) } else {
                try argument.retryingWhileInUse { try StoreCompact.inPlace(argument.store, rewriting) }
            }
        func text(_ before: UInt64, _ after: UInt64) -> String { "\(bytesText(before)) -> \(bytesText(after))" }
        var fields = [
            Field("store", to ?? argument.store), Field(json: "bytesBefore", report.before),
            Field(json: "bytesAfter", report.after), Field(text: "file size", text(report.before, report.after)),
            Field("entries", report.entries), Field(json: "blocksBefore", report.blocksBefore),
            Field(json: "blocksAfter", report.blocksAfter),
            Field(text: "blocks", "\(report.blocksBefore) -> \(report.blocksAfter)"),
            Field(json: "storedBefore", report.storedBefore), Field(json: "storedAfter", report.storedAfter),
            Field(text: "block data", text(report.storedBefore, report.storedAfter)),
        ]
        if let to { fields += replacementFields(to, backedUp: report.backedUp) }
        if trainDictionary || report.dictionary != nil {
            let trained = report.dictionary.map { "number \($0), \(report.dictionaryBytes) B" }
            let none = "none: the queued entries are too few or too different for one"
            fields += [
                Field("dictionary", report.dictionary, trained ?? none),
                Field(json: "dictionaryBytes", report.dictionaryBytes),
            ]
        }
        try format.forObject.print(fields)
    }

    /// Says whether the copy can replace the original.
    private func replacementFields(_ copy: String, backedUp: Timestamp?) -> [Field] {
        guard let backedUp else {
            let text = "the same as the original: \(copy) replaces it, so do not write to \(argument.store) any more"
            return [Field("takesPlaceOf", argument.store, as: "identity", text)]
        }
        let warning =
            "The copy is a backup, so it cannot replace a store: it lacks the writes that were accepted after "
            + "\(backedUp.text). To shrink a store that is in use, stop its service, and compact it with --in-place."
        return [
            Field(json: "takesPlaceOf", String?.none), Field(json: "backedUpMs", backedUp), Field("warning", warning),
        ]
    }

    private func printPlan() throws {
        let reader = try StoreReader.open(argument.store)
        try reader.checkNoBackup()
        let (entries, size) = (try reader.entryCount(), try reader.size())
        let free = try FileSystem.freeBytes(at: argument.store)
        let user = try DirectoryLock.exclusiveHolder(of: argument.store)
        let more = (level.map { " --level \($0)" } ?? "") + (trainDictionary ? " --train-dictionary" : "")
        try format.forObject.printPlan(
            "lock the store, write its \(counted(entries, "entry", "entries")) to a new file, sync it, "
                + "and replace the old file",
            [
                Field(json: "verb", "compact"), Field(json: "store", argument.store),
                Field("bytesBefore", size, as: "file size", bytesText(size)), Field(json: "entries", entries),
                Field(text: "needs at most", bytesText(size)),
                Field("freeDiskBytes", free, as: "free disk space", bytesText(free)), Field(json: "open", user != nil),
                Field(text: "opened by", user.map { "last written by \($0): it must be closed first" } ?? "no process"),
            ],
            next: "holdfast compact \(shellQuoted(argument.store)) --in-place\(more) --yes"
        )
    }
}
