private import Glibc
internal import HoldfastLMDB
internal import HoldfastPlatform
internal import Logging

/// Preallocates disk space for the data file, and keeps a separate reserve for acknowledgements.
///
/// LMDB is copy-on-write, so even a deletion needs disk space. The reserve is held in a separate file, `reserve`. Space
/// that is released on a full disk can go to another program, so a commit first tries the data file's free pages, and
/// gets a part of the reserve only if it frees space and does not fit otherwise. An append is accepted only if the
/// reserve has been refilled, or if free pages make up for it. Appends therefore cannot consume the space that is
/// needed to drain the queues.
///
/// Before LMDB writes, the data file is also extended to the greatest length that the transaction can need. LMDB does
/// not write pages that a transaction allocates and frees again, so the file could otherwise end before its last page
/// and appear to be truncated.
///
/// The ``StoreCore`` owns this object.
final class SpaceAllocator {
    /// The outcome of an attempt to reserve disk space for a transaction.
    enum Reservation {
        /// Enough disk space for the transaction has been preallocated.
        case reserved
        /// The disk is full, but the free pages in the file may be enough; only the commit can show this.
        ///
        /// While a checkpoint runs, there may also be enough space once it has ended.
        case tight
        case none(HoldfastError)
    }

    private(set) var file: File
    /// The paths and identities that the data file and the LOCK file had when the store was opened.
    let files: OpenFiles
    /// Checks that both files are still at their paths.
    var watch: OpenFilesWatch
    private let environment: Environment
    private let pageSize: Int
    private let reserveBytesMin: Int64
    let logger: Logger
    /// The length of the file at opening.
    private let sizeAtOpening: Int64
    /// The offset up to which the file has disk space allocated.
    private var allocatedEnd: Int64 = 0
    /// Whether the last transaction may have freed pages, which LMDB does not let the very next transaction reuse.
    var mayHaveFreedPages = true
    /// Whether a background checkpoint is writing to the data file.
    ///
    /// The file must not be truncated then, even to a larger size, because the checkpoint may have just extended it
    /// further.
    var isCheckpointRunning = false
    /// The size of the file `reserve` in bytes.
    private var reserve: Int64 = 0

    init(_ file: File, _ environment: Environment, pageSize: Int, options: StoreOptions) {
        self.file = file
        self.sizeAtOpening = (try? file.size()) ?? 0
        self.files = OpenFiles(file, of: "store", kept: "acknowledged")
        self.watch = OpenFilesWatch(files)
        self.environment = environment
        self.pageSize = pageSize
        self.reserveBytesMin = Int64(Self.reserveBytes(options))
        self.logger = options.logger
        if let reserveFile = try? File(regular: files.directory + DataFile.reserveName, O_RDONLY | O_NOFOLLOW) {
            reserve = min((try? reserveFile.allocatedBytes()) ?? 0, (try? reserveFile.size()) ?? 0)
        }
        unshareDataFile()
    }

    private static let preallocationMax: Int64 = 64 << 20
    private static let preallocationMin: Int64 = 1 << 20

    /// The number of parts in which the reserve is spent.
    private static let reserveParts: Int64 = 8
    /// The space that a store keeps for ordinary traffic if other programs fill the disk: 4 MiB.
    private static let workingBytes: Int64 = 4 << 20

    /// The errors for a full disk, a full quota, and the limit on the size of files.
    private static let outOfSpace: Set<CInt> = [ENOSPC, EDQUOT, EFBIG]

    /// The size of the reserve from the options, but at least 64 KiB and at most 1 TiB.
    static func reserveBytes(_ options: StoreOptions) -> Int {
        min(max(options.acknowledgeReserveBytes, 64 << 10), 1 << 40)
    }

    private var used: Int64 {
        guard let information = try? environment.information() else { return 0 }
        return (Int64(information.lastPage) + 1) * Int64(pageSize)
    }

    /// Returns the target size of the reserve in bytes, for a data file whose pages occupy `used` bytes.
    ///
    /// It must have room for the list of free pages that LMDB writes when all of a queue is removed at once: eight
    /// bytes for each page.
    private func targetReserveBytes(used: Int64) -> Int64 { max(reserveBytesMin, used / 256) }

    /// Whether more than half of the reserve is left: on the disk, in the memory map, and within the limit on file sizes.
    var hasSpareReserve: Bool {
        let used = used
        let half = targetReserveBytes(used: used) / 2
        return reserve > half && used + half < min(Int64(environment.mapSizeBytes), System.fileSizeMax)
    }

    // MARK: Before a transaction

    /// Reserves space for `appends`, and for `controls` that store large values, in addition to the reserve.
    ///
    /// `pending`: The size in bytes of earlier changes that are not checkpointed yet, and so also need space in the
    /// data file.
    func reserveSpace(for appends: [AppendCall], controls: [GroupCommit.Control], pending: Int) -> Reservation {
        let used = used
        let wanted = bytesMax(appends, controls) + Self.diskBytes(ofPending: pending)
        let reserveWanted = targetReserveBytes(used: used)
        let isAllocated = reserve >= reserveWanted && used + wanted <= allocatedEnd
        if isAllocated, used + wanted + reserveWanted <= Int64(environment.mapSizeBytes) { return .reserved }
        return System.withFileSizeSignalBlocked {
            reserveSpace(used: used, wanted: wanted, reserveWanted: reserveWanted)
        }
    }

    private func reserveSpace(used: Int64, wanted: Int64, reserveWanted: Int64) -> Reservation {
        if let full = sizeLimitError(needed: used + wanted + reserveWanted, wanted: wanted) { return .none(full) }
        if reserve < reserveWanted, !growReserve(to: reserveWanted), reserve < reserveWanted / 2 {
            guard !isCheckpointRunning else { return .tight }
            if fitsInFreePages(wanted + reserveWanted - reserve, used: used) { return .tight }
            // The reserve may have been spent on preallocating the data file when the disk was full. Release the
            // preallocated space, so that the reserve can be refilled.
            _ = releasePreallocation(beyond: used)
            guard growReserve(to: reserveWanted) || growReserve(to: reserveWanted / 2) else {
                return .none(diskFullError("The remaining space is reserved for acknowledgements"))
            }
        }
        guard used + wanted > allocatedEnd else { return .reserved }
        let ahead = min(max(used / 4, Self.preallocationMin), Self.preallocationMax)
        if preallocate(to: used + wanted + ahead) || preallocate(to: used + wanted) { return .reserved }
        guard !isCheckpointRunning else { return .tight }
        if fitsInFreePages(wanted, used: used) { return .tight }
        return .none(diskFullError("The call needs \(wanted) bytes, and the data file has \(freePageBytes()) free"))
    }

    /// Returns whether the free pages add up to `bytes`, and if so, prepares the file for a commit that relies on them.
    private func fitsInFreePages(_ bytes: Int64, used: Int64) -> Bool {
        guard freePageBytes() >= bytes else { return false }
        extendSparsely(to: used + bytes)
        return true
    }

    /// Estimates the disk space for `bytes` of uncheckpointed changes: twice their size, as pages are at least half
    /// full.
    private static func diskBytes(ofPending bytes: Int) -> Int64 { 2 * Int64(bytes) }

    /// Reserves space for a transaction that only removes data, which also runs if the disk has none.
    ///
    /// - Returns: False if the caller must first wait for the background checkpoint.
    @discardableResult func reserveSpaceForRemoval(pending: Int = 0) -> Bool {
        mayHaveFreedPages = true
        let used = used
        let end = used + Self.diskBytes(ofPending: pending) + min(targetReserveBytes(used: used), Self.preallocationMax)
        guard end > allocatedEnd else { return true }
        return System.withFileSizeSignalBlocked { reserveSpaceForRemoval(upTo: end) }
    }

    private func reserveSpaceForRemoval(upTo end: Int64) -> Bool {
        let limit = System.fileSizeMax
        if preallocate(to: min(end + Self.preallocationMin, limit)) || preallocate(to: min(end, limit)) { return true }
        guard !isCheckpointRunning else { return false }
        extendSparsely(to: min(end, limit))
        return true
    }

    /// Gives a part of the reserve to the data file, after a commit that frees space did not fit.
    ///
    /// - Returns: False if nothing is left of the reserve.
    func spendReserve() -> Bool {
        let before = reserve
        trimReserve(to: max(0, reserve - targetReserveBytes(used: used) / Self.reserveParts))
        guard reserve < before else { return false }
        // With copy-on-write, the space is also needed to overwrite pages, so it is not tied to the file's end.
        guard !FileSystem.copiesOnWrite(at: files.directory), !sharesBlocks else { return true }
        _ = System.withFileSizeSignalBlocked { preallocate(to: max(allocatedEnd, used) + before - reserve) }
        return true
    }

    /// Returns a `full` error if a commit failed cleanly for lack of space; nil for other causes or an unknown outcome.
    ///
    /// `transaction` is the number of the last commit before the failed one. If LMDB still reports that number, it has
    /// not written the meta page, so no part of the failed commit is in the store. If writing the meta page itself
    /// failed, LMDB has tried to restore the old one; it is then unknown which is on disk, and LMDB rejects every
    /// further call.
    func outOfSpaceError(for error: LMDBError, after transaction: UInt64) -> HoldfastError? {
        guard (try? environment.information().lastTransaction) == transaction, !environment.isPanicked else {
            return nil
        }
        if error.status == EFBIG { return fileSizeLimitError("Nothing of the call was committed.") }
        guard Self.outOfSpace.contains(error.status) else { return nil }
        return diskFullError(
            "A write to the data file did not fit",
            advice: " If the disk has free space, check its quotas and the kernel log ('dmesg')."
        )
    }

    /// Releases the data file's preallocated space, and keeps the reserve.
    func close() {
        let hasLeft = files.hasLeft
        // If the LOCK file was removed or replaced, another process may be writing to the preallocated space, so do not
        // truncate the file.
        guard hasLeft || !files.lockHasLeft else { return }
        let used = used
        let wanted = targetReserveBytes(used: used)
        // On a full disk, another program would take the space, and the store could accept nothing after its restart.
        let isDiskFull = (try? FileSystem.freeBytes(at: files.directory)) ?? .max < Self.preallocationMin
        let keepsRoom = isDiskFull && reserve >= wanted / 2
        guard releasePreallocation(beyond: keepsRoom ? min(max(allocatedEnd, used), used + Self.workingBytes) : used),
            !hasLeft
        else {
            return
        }
        // The target size of the reserve depends on the size of the data file, so it can have shrunk after a
        // compaction.
        if reserve > wanted { trimReserve(to: wanted) }
        if reserve < wanted { _ = growReserve(to: wanted) || growReserve(to: wanted / 2) }
    }

    /// Releases the space that was preallocated during a failed open, so that the file is left unchanged.
    func undoPreallocation() {
        guard allocatedEnd > sizeAtOpening, let size = try? file.size() else { return }
        // Keep all pages that LMDB uses, and everything that was in the file before: it may help to examine the damage.
        try? file.truncate(to: min(size, max(sizeAtOpening, used)))
    }

    // MARK: Compaction

    /// The space in bytes that a copy of the data file can get: the disk's free space, and what the store can lend.
    var bytesForCopy: Int64 {
        Int64(clamping: (try? FileSystem.freeBytes(at: files.directory)) ?? 0) &+ reserve &+ max(0, allocatedEnd - used)
    }

    /// Creates the file `path` with `bytes` of disk space; the data file must have no pending changes.
    ///
    /// On a full disk, the reserve is renamed to `path`, so that no other program can take its space before the copy.
    ///
    /// - Returns: Nil if this process cannot give the data file's users the same access to the file.
    func makeFileForCopy(_ path: String, bytes: Int64) throws(SystemError) -> File? {
        do throws(SystemError) {
            let copy = try File.make(path, O_RDWR, beside: files.path)
            guard try copy.copyOwner(of: files.path) else { return nil }
            do throws(SystemError) {
                try copy.allocate(from: 0, to: bytes, keepingSize: false)
            } catch {
                guard error.number == EOPNOTSUPP else { throw error }
            }
            return copy
        } catch {
            guard Self.outOfSpace.contains(error.number) else { throw error }
        }
        let reservePath = files.directory + DataFile.reserveName
        guard try File.open(reservePath, O_RDWR, beside: files.path).copyOwner(of: files.path) else { return nil }
        try FileSystem.rename(reservePath, to: path)
        let lent = exchange(&reserve, with: 0)
        let copy = try File(regular: path, O_RDWR | O_NOFOLLOW)
        if lent < bytes { _ = releasePreallocation(beyond: used) }
        try copy.allocate(from: lent, to: bytes, keepingSize: false)
        return copy
    }

    /// Switches to the copy that has replaced the data file, and returns the old file.
    func switchDataFile(to copy: File) -> File {
        allocatedEnd = 0
        return exchange(&file, with: copy)
    }

    /// Unlinks the reserve if it is too large for the compacted data file, and returns it; closing it frees its space.
    ///
    /// Truncating it instead would make the writer wait for the file system to discard the blocks.
    func unlinkOversizedReserve() -> File? {
        let path = files.directory + DataFile.reserveName
        guard reserve > targetReserveBytes(used: used), let old = try? File(regular: path, O_RDONLY | O_NOFOLLOW),
            (try? FileSystem.remove(path)) != nil
        else { return nil }
        reserve = 0
        return old
    }

    /// Restores the reserve after a compaction, and preallocates space for ordinary traffic, as far as the disk allows.
    func replenish() {
        let wanted = targetReserveBytes(used: used)
        if reserve > wanted { trimReserve(to: wanted) }
        if growReserve(to: wanted), used + Self.workingBytes > allocatedEnd {
            _ = preallocate(to: used + Self.workingBytes)
        }
    }

    // MARK: The disk

    /// Makes the file at least `end` bytes long, without allocating disk space.
    private func extendSparsely(to end: Int64) {
        if let size = try? file.size(), size < end { try? file.truncate(to: end) }
    }

    private func preallocate(to end: Int64) -> Bool {
        do throws(SystemError) {
            try file.allocate(from: allocatedEnd, to: end, keepingSize: false)
        } catch {
            if Self.outOfSpace.contains(error.number) {
                // XFS requires free space even for a range that is allocated already, so leave that range out.
                let allocated = min((try? file.allocatedBytes()) ?? 0, (try? file.size()) ?? 0)
                guard allocatedEnd == 0, allocated > 0 else { return false }
                allocatedEnd = allocated
                return end <= allocatedEnd || preallocate(to: end)
            }
            guard !isCheckpointRunning else { return false }
            // The file system has no fallocate, so rely on the free space that it reports.
            let free = (try? FileSystem.freeBytes(at: files.path)) ?? 0
            guard let size = try? file.size(), free >= UInt64(max(0, end - size)) else { return false }
            if size < end { guard (try? file.truncate(to: end)) != nil else { return false } }
        }
        allocatedEnd = end
        FaultPoint.reach(.preallocate)
        return true
    }

    private func releasePreallocation(beyond end: Int64) -> Bool {
        allocatedEnd = end
        defer { FaultPoint.reach(.spaceGiveBack) }
        return (try? file.truncate(to: end)) != nil
    }

    private func growReserve(to bytes: Int64) -> Bool {
        guard bytes > reserve else { return true }
        do throws(SystemError) {
            let reserveFile = try File.open(files.directory + DataFile.reserveName, O_RDWR, beside: files.path)
            do throws(SystemError) {
                try reserveFile.allocate(from: 0, to: bytes, keepingSize: false)
            } catch {
                guard !Self.outOfSpace.contains(error.number) else {
                    try reserveFile.truncate(to: reserve)
                    return false
                }
                // The file system has no fallocate, so write zeros to make it allocate the disk space.
                try reserveFile.truncate(to: 0)
                let zeros = [UInt8](repeating: 0, count: 64 << 10)
                for _ in 0...(bytes / Int64(zeros.count)) { try reserveFile.write(zeros) }
                try reserveFile.sync()
            }
            reserve = bytes
            FaultPoint.reach(.reserveTake)
            return true
        } catch {
            if Self.outOfSpace.contains(error.number) { return false }
            logger.warning("The reserve for acknowledgements cannot be kept", metadata: ["holdfast.error": "\(error)"])
            reserve = bytes
            return true
        }
    }

    private func trimReserve(to bytes: Int64) {
        guard let reserveFile = try? File(regular: files.directory + DataFile.reserveName, O_RDWR | O_NOFOLLOW) else {
            return
        }
        try? reserveFile.truncate(to: bytes)
        reserve = bytes
    }

    /// Returns the total size in bytes of the pages on LMDB's free list; 0 if the list cannot be read.
    private func freePageBytes() -> Int64 {
        guard let transaction = try? environment.beginRead(), let pages = try? transaction.freePages() else { return 0 }
        return Int64(pages) * Int64(pageSize)
    }

    // MARK: Refusals

    private func diskFullError(_ why: String, advice: String = "") -> HoldfastError {
        .diskFull(
            in: FileSystem.parent(of: files.path),
            "\(why). \(ErrorText.nothingQueued). Free space there, or deliver the queued writes: "
                + "\(reserveBytesMin >> 10) KiB are reserved so that acknowledgements can still be written.\(advice)"
        )
    }

    /// Returns the `full` error for a data file that would exceed the process's file size limit (`ulimit -f`).
    private func fileSizeLimitError(_ state: ErrorText, _ otherwise: String? = nil) -> HoldfastError {
        .full(
            nil,
            limit: .fileSize,
            "The data file in \(FileSystem.location(of: files.directory)) would grow beyond "
                + "\(System.fileSizeMax) bytes, the process's limit on the size of files. "
                + state + " Raise the limit ('ulimit -f')\(otherwise.map { ",\($0)" } ?? ".")"
        )
    }

    /// Returns a `full` error if a data file of `needed` bytes would exceed the file size limit or the memory map;
    /// otherwise nil.
    private func sizeLimitError(needed: Int64, wanted: Int64) -> HoldfastError? {
        if needed > System.fileSizeMax {
            return fileSizeLimitError(
                "\(ErrorText.nothingQueued).",
                " or deliver the queued writes and compact the store."
            )
        }
        // A transaction that does not fit at the end of the map may still fit in free pages. Count only a quarter of
        // them: some cannot be reused yet, and large blocks need consecutive pages.
        guard needed > Int64(environment.mapSizeBytes), freePageBytes() / 4 < needed - used else { return nil }
        return .full(
            nil,
            limit: .map,
            "The store's memory map of \(environment.mapSizeBytes) bytes is full. \(ErrorText.nothingQueued). Deliver "
                + "the queued writes, or reopen the store, which enlarges the map as far as 'mapSizeBytes' and the "
                + "process's limit on address space ('ulimit -v') allow."
        )
    }

    /// An upper bound on the bytes that a transaction with these calls can add to the file.
    ///
    /// It covers the blocks, a partly used page for each, and the copies of the B-tree pages above them.
    private func bytesMax(_ appends: [AppendCall], _ controls: [GroupCommit.Control]) -> Int64 {
        var bytes = 0
        // Small values share pages, which are at least half full. A large value has pages of its own.
        for control in controls { bytes += control.valueSizes.reduce(0) { $0 + $1 + $1 / 64 + min($1, 2 * pageSize) } }
        for call in appends { bytes += call.diskBytesMax(pageSize: pageSize) }
        // Add 64 pages for the B-tree pages that a commit copies on the paths to its changes, and 64 more if a
        // background checkpoint is committing too.
        return Int64(bytes + (isCheckpointRunning ? 128 : 64) * pageSize)
    }
}
