private import Glibc
private import HoldfastBytes
internal import HoldfastPlatform
package import RegionFailover
internal import ReplayFormat
package import ReplayStore

/// Rewrites a store's file without its free pages.
package enum StoreCompact {
    /// The result of a compaction.
    package struct Report: Sendable, Hashable {
        /// The size of the data file before the compaction, in bytes.
        package var bytesBefore: Int64 = 0
        /// The size of the data file after the compaction, in bytes.
        package var bytesAfter: Int64 = 0
        /// The number of queued entries.
        package var entries: UInt64 = 0
        /// The number of blocks before the compaction.
        package var blocksBefore = 0
        /// The number of blocks after the compaction.
        package var blocksAfter = 0
        /// The size of the blocks before the compaction, in bytes, with 8 bytes for the key of each.
        package var storedBefore: UInt64 = 0
        /// The size of the blocks after the compaction, in bytes, with 8 bytes for the key of each.
        package var storedAfter: UInt64 = 0
        /// The number of the trained dictionary; nil where none was trained.
        package var dictionary: UInt32?
        /// The size of the dictionary in bytes.
        package var dictionaryBytes = 0
        /// When the copy was made, if it is a backup.
        package var backedUp: Timestamp?
    }

    /// Copies the store at `source` to a new one at `destination`.
    ///
    /// The source is not changed, and may be in use: the copy has its state as of one commit. On return, the copy is
    /// verified and on the disk. If this throws, nothing is left at `destination`. An incomplete copy that a killed
    /// process has left there is replaced.
    ///
    /// A plain copy of a store that is in use becomes a backup, because it lacks the writes that the store accepts
    /// later.
    package static func copy(
        from source: String,
        to destination: String,
        _ rewriting: Rewriting = Rewriting()
    ) throws(HoldfastError) -> Report {
        let began = Timestamp(milliseconds: System.wallMilliseconds)
        // A lock would make a service fail to start during the copy, so the source is observed before and after it.
        let before = rewriting.purpose == .same ? stateIfClosed(of: source) : nil
        let reader = try StoreReader.open(source, by: .transaction)
        do throws(HoldfastError) {
            try StoreDestination.removeUnfinished(destination)
            return try writeCopy(of: reader, to: destination, file: DataFile.name, options: rewriting) {
                guard rewriting.purpose == .same else { return nil }
                return before != nil && stateIfClosed(of: source) == before ? nil : began
            }
        } catch {
            throw explainingDiskFull(error, at: destination)
        }
    }

    /// The rows that every change of a queue or of the failover state alters; nil if a process has the store open.
    private static func stateIfClosed(of path: String) -> [[[UInt8]: [UInt8]]]? {
        guard (try? DirectoryLock.exclusiveHolder(of: path)) == .some(nil) else { return nil }
        return try? StoreReader.open(path).withSnapshot { (view) throws(HoldfastError) in
            [try view.rows(of: .regions), try view.controllerRows()]
        }
    }

    /// Rewords a disk-full error to say what state the store and the copy are in.
    private static func explainingDiskFull(_ error: HoldfastError, at path: String) -> HoldfastError {
        error.rewordingDiskFull(
            in: path,
            "There is no space for the copy. The store was not changed, and the incomplete copy was "
                + "removed. Free space, or copy to another disk with --to."
        )
    }

    /// Compacts the store at `path` into a temporary file in its directory, then renames that over the data file.
    ///
    /// The rename is atomic, so after a crash the store has either the complete old file or the complete new one. An
    /// incomplete copy is removed when the store is next opened.
    ///
    /// - Throws: ``HoldfastError``, with `inUse` while a process has the store open, or `backup` for a backup, which is
    ///   read-only.
    package static func inPlace(
        _ path: String,
        _ rewriting: Rewriting = Rewriting()
    ) throws(HoldfastError) -> Report {
        do throws(HoldfastError) {
            try DataFile.inspect(path + "/" + DataFile.name)
        } catch {
            throw error.at(path)
        }
        let directory = try StoreDirectory.lock(path) { _ in }
        do throws(HoldfastError) {
            // Refuse a file with hard links: a process that opened it through another directory would continue to use
            // the old file.
            try directory.lockDataFile(path + "/" + DataFile.name)
            // Refuse a damaged meta page, because replacing the file would hide the damage.
            try directory.verify(path + "/" + DataFile.name)
        } catch {
            throw error.at(path)
        }
        try directory.removeLeftovers()
        let report: Report
        do throws(HoldfastError) {
            let reader = try StoreReader.open(path, isLocked: true)
            try reader.checkNoBackup()
            try releaseReserveIfNeeded(reader)
            report = try writeCopy(of: reader, to: path, file: DataFile.compactName, options: rewriting)
        } catch {
            let failure = explainingDiskFull(error, at: path)
            try? directory.removeLeftovers()
            if failure.code != .damaged { directory.restoreShutdownRecord() }
            throw failure
        }
        FaultPoint.reach(.compactCopy)
        try system { () throws(SystemError) in
            try FileSystem.rename(path + "/" + DataFile.compactName, to: path + "/" + DataFile.name)
        }
        FaultPoint.reach(.compactRename)
        try system { () throws(SystemError) in try FileSystem.syncDirectory(path) }
        FaultPoint.reach(.compactSync)
        directory.resetReaderTableTransaction()
        try directory.removeLeftovers()
        try directory.removeJournal()
        FaultPoint.reach(.compactRemove)
        directory.recordCleanShutdown()
        return report
    }

    /// Deletes the file `reserve` if the disk is full and the queues fit in its space; the next writer recreates it.
    private static func releaseReserveIfNeeded(_ reader: StoreReader) throws(HoldfastError) {
        let reserve = reader.path + "/" + DataFile.reserveName
        guard let diskBytes = try? FileSystem.freeBytes(at: reader.path),
            let reserveBytes = try? FileSystem.size(of: reserve), diskBytes < reserveBytes
        else { return }
        let queueBytes = try reader.withSnapshot { (view) throws(HoldfastError) in
            try view.regionRows().reduce(0) { $0 &+ $1.1.storedBytes }
        }
        if queueBytes < reserveBytes / 2 { try? FileSystem.remove(reserve) }
    }

    /// `backupTime`: Called once the copy is verified; a result other than nil turns the copy into a backup.
    private static func writeCopy(
        of reader: StoreReader,
        to destination: String,
        file: String,
        options rewriting: Rewriting,
        backupTime: () -> Timestamp? = { nil }
    ) throws(HoldfastError) -> Report {
        let before = try reader.fileSize()
        let builder = try StoreBuilder(destination, file: file)
        let codec = reader.codec
        let (rewritten, superblock, checksums, source) = try reader.withSnapshot { (view) throws(HoldfastError) in
            var rewrite = StoreRewrite(rewriting: rewriting, codec: codec)
            let superblock = try rewrite.copy(view, to: builder)
            let checksums = try RowChecksums(view, after: rewriting)
            return (rewrite.report, superblock, checksums, view.superblock.store)
        }
        try verifyCopy(at: destination, file: file, superblock: superblock, checksums: checksums)
        FaultPoint.reach(.buildProve)
        if let restoration = rewriting.restoration {
            let written = try StoreReader.open(destination, file: file, isComplete: false)
            try builder.replace(
                try written.withSnapshot { (view) throws(HoldfastError) in
                    try restoration.rows(replacing: view, copiedFrom: source)
                }
            )
        }
        var report = rewritten
        report.backedUp = superblock.backedUp ?? backupTime()
        if let time = report.backedUp, superblock.backedUp == nil {
            let key = Key.text(Superblock.Name.backup.rawValue)
            try builder.replace([(.superblock, key, [UInt8](bigEndian: time.milliseconds))])
        }
        try builder.complete()
        let after = try system { () throws(SystemError) in try File(destination + "/" + file, O_RDONLY).size() }
        (report.bytesBefore, report.bytesAfter) = (before, after)
        return report
    }

    /// Runs a full check on a new data file that is still marked incomplete, and compares it with its source.
    ///
    /// `superblock`: The expected superblock, apart from the incomplete mark.
    /// `checksums`: The expected checksums of the rows.
    static func verifyCopy(
        at path: String,
        file: String,
        superblock: Superblock,
        checksums: RowChecksums
    ) throws(HoldfastError) {
        let written = try StoreReader.open(path, file: file, isComplete: false)
        let check = try StoreCheck.run(written, .full)
        if let finding = check.findings.first(where: { $0.severity == .error }) {
            throw verificationError("a check found an error", finding.message).at(path)
        }
        let (found, rows) = try written.withSnapshot { (view) throws(HoldfastError) in
            var found = view.superblock
            found.isIncomplete = superblock.isIncomplete
            // The copy of an old store has gained the constant feature bits.
            found.incompatibleFeatures &= superblock.incompatibleFeatures | ~Superblock.constantFeatures
            return (found, try RowChecksums(view))
        }
        guard found == superblock else { throw verificationError("its superblock differs from the source's").at(path) }
        guard let table = rows.firstDifferingTable(from: checksums) else { return }
        throw verificationError(
            "its rows of '\(table.name)' differ from the source's",
            "The copy has \(rows.rowCount(of: table)) rows, the source \(checksums.rowCount(of: table))."
        ).at(path)
    }

    private static func verificationError(_ what: String, _ more: String = "") -> HoldfastError {
        .damaged(
            "The copy failed verification, so the original was kept: \(what). \(more)\(more.isEmpty ? "" : " ")Run "
                + "'holdfast check --level full' on the source."
        ).because(.copy)
    }
}
