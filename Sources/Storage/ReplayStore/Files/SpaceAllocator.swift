private import Glibc
internal import LMDB
private import Logging
internal import Platform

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
    enum Room {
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
    let place: OpenFiles
    /// Checks that both files are still at their paths.
    var watch: OpenFilesWatch
    private let environment: Environment
    private let pageSize: Int
    private let reserveBytesMin: Int64
    private let logger: Logger
    /// The length of the file at opening.
    private let sizeAtOpening: Int64
    /// The offset up to which the file has disk space allocated.
    private var reservedEnd: Int64 = 0
    /// Whether the last transaction may have freed pages, which LMDB does not let the very next transaction reuse.
    var mayHaveFreed = true
    /// Whether a background checkpoint is writing to the data file.
    ///
    /// The file must not be truncated then, even to a larger size, because the checkpoint may have just extended it
    /// further.
    var isInUse = false
    /// The size of the file `reserve` in bytes.
    private var reserve: Int64 = 0

    init(_ file: File, _ environment: Environment, pageSize: Int, options: StoreOptions) {
        self.file = file
        self.sizeAtOpening = (try? file.size()) ?? 0
        self.place = OpenFiles(file, of: "store", kept: "acknowledged")
        self.watch = OpenFilesWatch(place)
        self.environment = environment
        self.pageSize = pageSize
        self.reserveBytesMin = Int64(Self.reserveBytes(options))
        self.logger = options.logger
        if let held = try? File(regular: place.directory + DataFile.reserveName, O_RDONLY | O_NOFOLLOW) {
            reserve = min((try? held.allocatedBytes()) ?? 0, (try? held.size()) ?? 0)
        }
    }

    /// The largest preallocation step: 64 MiB.
    private static let aheadMax: Int64 = 64 << 20
    /// The smallest preallocation step: 1 MiB.
    private static let aheadMin: Int64 = 1 << 20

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
    private func reserveWanted(_ used: Int64) -> Int64 { max(reserveBytesMin, used / 256) }

    // MARK: Before a transaction

    /// Reserves space for `appends`, and for `controls` that store large values, in addition to the reserve.
    ///
    /// `pending`: The size in bytes of earlier changes that are not checkpointed yet, and so also need space in the
    /// data file.
    func makeRoom(for appends: [AppendCall], _ controls: [GroupCommit.Control], pending: Int) -> Room {
        let used = used
        let wanted = bytesMax(appends, controls) + Self.diskBytes(ofPending: pending)
        let reserveWanted = reserveWanted(used)
        let isThere = reserve >= reserveWanted && used + wanted <= reservedEnd
        if isThere, used + wanted + reserveWanted <= Int64(environment.mapSizeBytes) { return .reserved }
        return System.holdingBackFileSizeSignal { makeRoom(used: used, wanted: wanted, reserveWanted: reserveWanted) }
    }

    private func makeRoom(used: Int64, wanted: Int64, reserveWanted: Int64) -> Room {
        if let full = beyondLimits(used + wanted + reserveWanted, wanted) { return .none(full) }
        if reserve < reserveWanted, !takeReserve(reserveWanted), reserve < reserveWanted / 2 {
            guard !isInUse else { return .tight }
            if fitsInFreePages(wanted + reserveWanted - reserve, used: used) { return .tight }
            // The reserve may have been spent on preallocating the data file when the disk was full. Release the
            // preallocated space, so that the reserve can be refilled.
            _ = giveBackAhead(used)
            guard takeReserve(reserveWanted) || takeReserve(reserveWanted / 2) else {
                return .none(full("The remaining space is reserved for acknowledgements"))
            }
        }
        guard used + wanted > reservedEnd else { return .reserved }
        let ahead = min(max(used / 4, Self.aheadMin), Self.aheadMax)
        if extend(to: used + wanted + ahead) || extend(to: used + wanted) { return .reserved }
        guard !isInUse else { return .tight }
        if fitsInFreePages(wanted, used: used) { return .tight }
        return .none(full("The call needs \(wanted) bytes, and the data file has \(freeInside()) free"))
    }

    /// Returns whether the free pages add up to `bytes`, and if so, prepares the file for a commit that relies on them.
    private func fitsInFreePages(_ bytes: Int64, used: Int64) -> Bool {
        guard freeInside() >= bytes else { return false }
        lengthen(to: used + bytes)
        return true
    }

    /// Estimates the disk space for `bytes` of uncheckpointed changes: twice their size, as pages are at least half
    /// full.
    private static func diskBytes(ofPending bytes: Int) -> Int64 { 2 * Int64(bytes) }

    /// Reserves space for a transaction that only removes data, which also runs if the disk has none.
    ///
    /// - Returns: False if the caller must first wait for the background checkpoint.
    @discardableResult func makeRoomToRemove(pending: Int = 0) -> Bool {
        mayHaveFreed = true
        let used = used
        let end = used + Self.diskBytes(ofPending: pending) + min(reserveWanted(used), Self.aheadMax)
        guard end > reservedEnd else { return true }
        return System.holdingBackFileSizeSignal { makeRoomToRemove(end) }
    }

    private func makeRoomToRemove(_ end: Int64) -> Bool {
        let limit = System.fileSizeMax
        if extend(to: min(end + Self.aheadMin, limit)) || extend(to: min(end, limit)) { return true }
        guard !isInUse else { return false }
        lengthen(to: min(end, limit))
        return true
    }

    /// Gives a part of the reserve to the data file, after a commit that frees space did not fit.
    ///
    /// - Returns: False if nothing is left of the reserve.
    func spendReserve() -> Bool {
        let before = reserve
        trimReserve(to: max(0, reserve - reserveWanted(used) / Self.reserveParts))
        guard reserve < before else { return false }
        // A copy-on-write file system also needs the space to overwrite pages, so it is not tied to the file's end.
        guard !FileSystem.copiesOnWrite(at: place.directory) else { return true }
        _ = System.holdingBackFileSizeSignal { extend(to: max(reservedEnd, used) + before - reserve) }
        return true
    }

    /// Returns a `full` error if a commit failed cleanly for lack of space; nil for other causes or an unknown outcome.
    ///
    /// `transaction` is the number of the last commit before the failed one. If LMDB still reports that number, it has
    /// not written the meta page, so no part of the failed commit is in the store. If writing the meta page itself
    /// failed, LMDB has tried to restore the old one; it is then unknown which is on disk, and LMDB rejects every
    /// further call.
    func full(_ error: LMDBError, after transaction: UInt64) -> HoldfastError? {
        guard (try? environment.information().lastTransaction) == transaction, !environment.isPanicked else {
            return nil
        }
        if error.status == EFBIG { return fileSize("Nothing of the call was committed.") }
        guard Self.outOfSpace.contains(error.status) else { return nil }
        return full(
            "A write to the data file did not fit",
            advice: " If the disk has free space, check its quotas and the kernel log ('dmesg')."
        )
    }

    /// Releases the data file's preallocated space, and keeps the reserve.
    func close() {
        let hasLeft = place.hasLeft
        // If the LOCK file was removed or replaced, another process may be writing to the preallocated space, so do not
        // truncate the file.
        guard hasLeft || !place.lockHasLeft else { return }
        let used = used
        let wanted = reserveWanted(used)
        // On a full disk, another program would take the space, and the store could accept nothing after its restart.
        let isDiskFull = (try? FileSystem.freeBytes(at: place.directory)) ?? .max < Self.aheadMin
        let keepsRoom = isDiskFull && reserve >= wanted / 2
        guard giveBackAhead(keepsRoom ? min(max(reservedEnd, used), used + Self.workingBytes) : used), !hasLeft else {
            return
        }
        // The target size of the reserve depends on the size of the data file, so it can have shrunk after a
        // compaction.
        if reserve > wanted { trimReserve(to: wanted) }
        if reserve < wanted { _ = takeReserve(wanted) || takeReserve(wanted / 2) }
    }

    /// Releases the space that was preallocated during a failed open, so that the file is left unchanged.
    func undo() {
        guard reservedEnd > sizeAtOpening, let size = try? file.size() else { return }
        // Keep all pages that LMDB uses, and everything that was in the file before: it may help to examine the damage.
        try? file.truncate(to: min(size, max(sizeAtOpening, used)))
    }

    // MARK: Compaction

    /// The space in bytes that a copy of the data file can get: the disk's free space, and what the store can lend.
    var bytesForCopy: Int64 {
        Int64(clamping: (try? FileSystem.freeBytes(at: place.directory)) ?? 0) &+ reserve &+ max(0, reservedEnd - used)
    }

    /// Creates the file `path` with `bytes` of disk space; the data file must have no pending changes.
    ///
    /// On a full disk, the reserve becomes that file. Its space is never released, so no other program can take it.
    func makeFileForCopy(_ path: String, bytes: Int64) throws(SystemError) -> File {
        do throws(SystemError) {
            let copy = try File.make(path, O_RDWR, beside: place.path)
            do throws(SystemError) {
                try copy.allocate(from: 0, to: bytes, keepingSize: false)
            } catch {
                guard error.number == EOPNOTSUPP else { throw error }
            }
            return copy
        } catch {
            guard Self.outOfSpace.contains(error.number) else { throw error }
        }
        let reservePath = place.directory + DataFile.reserveName
        try File.open(reservePath, O_RDWR, beside: place.path).copyOwner(of: place.path)
        try FileSystem.rename(reservePath, to: path)
        let lent = exchange(&reserve, with: 0)
        let copy = try File(regular: path, O_RDWR | O_NOFOLLOW)
        if lent < bytes { _ = giveBackAhead(used) }
        try copy.allocate(from: lent, to: bytes, keepingSize: false)
        return copy
    }

    /// Switches to the copy that has replaced the data file, and returns the old file.
    func adopt(_ copy: File) -> File {
        reservedEnd = 0
        return exchange(&file, with: copy)
    }

    /// Restores the reserve after a compaction, and preallocates space for ordinary traffic, as far as the disk allows.
    func replenish() {
        let wanted = reserveWanted(used)
        if reserve > wanted { trimReserve(to: wanted) }
        if takeReserve(wanted), used + Self.workingBytes > reservedEnd { _ = extend(to: used + Self.workingBytes) }
    }

    // MARK: The disk

    /// Makes the file at least `end` bytes long, without allocating disk space.
    private func lengthen(to end: Int64) {
        if let size = try? file.size(), size < end { try? file.truncate(to: end) }
    }

    private func extend(to end: Int64) -> Bool {
        do throws(SystemError) {
            try file.allocate(from: reservedEnd, to: end, keepingSize: false)
        } catch {
            if Self.outOfSpace.contains(error.number) {
                // XFS requires free space even for a range that is allocated already, so leave that range out.
                let allocated = min((try? file.allocatedBytes()) ?? 0, (try? file.size()) ?? 0)
                guard reservedEnd == 0, allocated > 0 else { return false }
                reservedEnd = allocated
                return end <= reservedEnd || extend(to: end)
            }
            guard !isInUse else { return false }
            // The file system has no fallocate, so rely on the free space that it reports.
            let free = (try? FileSystem.freeBytes(at: place.path)) ?? 0
            guard let size = try? file.size(), free >= UInt64(max(0, end - size)) else { return false }
            if size < end { guard (try? file.truncate(to: end)) != nil else { return false } }
        }
        reservedEnd = end
        FaultPoint.reach(.preallocate)
        return true
    }

    private func giveBackAhead(_ end: Int64) -> Bool {
        reservedEnd = end
        defer { FaultPoint.reach(.spaceGiveBack) }
        return (try? file.truncate(to: end)) != nil
    }

    private func takeReserve(_ bytes: Int64) -> Bool {
        guard bytes > reserve else { return true }
        do throws(SystemError) {
            let held = try File.open(place.directory + DataFile.reserveName, O_RDWR, beside: place.path)
            do throws(SystemError) {
                try held.allocate(from: 0, to: bytes, keepingSize: false)
            } catch {
                guard !Self.outOfSpace.contains(error.number) else {
                    try held.truncate(to: reserve)
                    return false
                }
                // The file system has no fallocate, so write zeros to make it allocate the disk space.
                try held.truncate(to: 0)
                let zeros = [UInt8](repeating: 0, count: 64 << 10)
                for _ in 0...(bytes / Int64(zeros.count)) { try held.write(zeros) }
                try held.sync()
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
        guard let held = try? File(regular: place.directory + DataFile.reserveName, O_RDWR | O_NOFOLLOW) else { return }
        try? held.truncate(to: bytes)
        reserve = bytes
    }

    /// Returns the total size in bytes of the pages on LMDB's free list; 0 if the list cannot be read.
    private func freeInside() -> Int64 {
        guard let transaction = try? environment.beginRead(), let pages = try? transaction.freePages() else { return 0 }
        return Int64(pages) * Int64(pageSize)
    }

    // MARK: Refusals

    private func full(_ why: String, advice: String = "") -> HoldfastError {
        .diskFull(
            in: FileSystem.parent(of: place.path),
            "\(why). \(ErrorText.nothingQueued). Free space there, or deliver the queued writes: "
                + "\(reserveBytesMin >> 10) KiB are reserved so that acknowledgements can still be written.\(advice)"
        )
    }

    /// Returns the `full` error for a data file that would exceed the process's file size limit (`ulimit -f`).
    private func fileSize(_ state: ErrorText, _ otherwise: String? = nil) -> HoldfastError {
        .full(
            nil,
            limit: .fileSize,
            "The data file in \(FileSystem.location(of: place.directory)) would grow beyond "
                + "\(System.fileSizeMax) bytes, the process's limit on the size of files. "
                + state + " Raise the limit ('ulimit -f')\(otherwise.map { ",\($0)" } ?? ".")"
        )
    }

    /// Returns a `full` error if a data file of `needed` bytes would exceed the file size limit or the memory map;
    /// otherwise nil.
    private func beyondLimits(_ needed: Int64, _ wanted: Int64) -> HoldfastError? {
        if needed > System.fileSizeMax {
            return fileSize("\(ErrorText.nothingQueued).", " or deliver the queued writes and compact the store.")
        }
        // A transaction that does not fit at the end of the map may still fit in free pages. Count only a quarter of
        // them: some cannot be reused yet, and large blocks need consecutive pages.
        guard needed > Int64(environment.mapSizeBytes), freeInside() / 4 < needed - used else { return nil }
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
        for control in controls { bytes += control.puts.reduce(0) { $0 + $1 + $1 / 64 + min($1, 2 * pageSize) } }
        for call in appends { bytes += call.diskBytesMax(pageSize: pageSize) }
        // Add 64 pages for the B-tree pages that a commit copies on the paths to its changes, and 64 more if a
        // background checkpoint is committing too.
        return Int64(bytes + (isInUse ? 128 : 64) * pageSize)
    }
}
