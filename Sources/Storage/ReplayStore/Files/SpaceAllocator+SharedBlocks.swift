private import Dispatch
private import Glibc
private import HoldfastPlatform
private import Logging

// A copy on XFS shares the blocks of its source. Overwriting them then needs new space, which the reserve does not
// allow for, so the store gives its files their own blocks again while the disk has room.

extension SpaceAllocator {
    /// The size of the steps in which the data file is unshared; transactions wait during each.
    private static let unshareStepBytes: Int64 = 4 << 20
    /// The part of the data file that is unshared even if the rest does not fit.
    private static let beginningBytes: Int64 = 8 << 20
    /// The free space that is always left for appends and for other programs.
    private static let freeBytesMin: Int64 = 8 << 20

    /// Whether the data file shares blocks with a copy on XFS.
    var sharesBlocks: Bool { FileSystem.canUnshare(at: files.directory) && (try? file.sharedBytes()) ?? 0 > 0 }

    /// Unshares the small files of a store that is not open yet, as far as the disk has room.
    static func unshareFiles(in directory: String) {
        guard FileSystem.canUnshare(at: directory) else { return }
        // The lock file comes first, because LMDB gets SIGBUS if it cannot write to that.
        for name in ["lock.mdb", DataFile.reserveName] {
            try? File(regular: directory + "/" + name, O_RDWR | O_NOFOLLOW).unshare(0..<Int64.max)
        }
    }

    /// Unshares the data file before the first transaction, as far as the disk has room.
    func unshareDataFile() {
        if FileSystem.canUnshare(at: files.directory) { Self.unshare(file, logger: logger) }
    }

    /// Does the same after another program has read the data file, without delaying the transactions.
    func unshareInBackground() {
        // A compaction may close the store's own descriptor meanwhile.
        guard FileSystem.canUnshare(at: files.directory),
            let descriptor = try? FileDescriptors.duplicate(file.descriptor)
        else { return }
        let own = File(adopting: descriptor, path: file.path)
        DispatchQueue.global().async { [logger] in Self.unshare(own, logger: logger) }
    }

    private static func unshare(_ data: File, logger: Logger) {
        // LMDB cannot continue after a failed write to one of its two meta pages, so those never stay shared.
        try? data.unshare(0..<2 * Int64(System.pageSize))
        guard (try? unshareWhatFits(data)) != true, let bytes = try? data.sharedBytes(), bytes > 0 else { return }
        logger.warning(
            """
            The data file shares blocks with a copy, and the disk lacks the room to separate them. If it fills up, \
            acknowledgements can fail. Move the copy to another file system
            """,
            metadata: ["holdfast.path": "\(data.path)", "holdfast.shared_bytes": "\(bytes)"]
        )
    }

    /// Unshares the file, or only its beginning if the disk lacks room for all; returns whether nothing is left shared.
    ///
    /// A draining queue frees the pages at the beginning first, so its acknowledgements overwrite those.
    private static func unshareWhatFits(_ data: File) throws(SystemError) -> Bool {
        func freeBytes() throws(SystemError) -> Int64 { Int64(clamping: try FileSystem.freeBytes(at: data.path)) }
        let freeAtStart = try freeBytes()
        let margin = max(freeBytesMin, freeAtStart / 8)
        var remaining = try data.sharedBytes()
        guard remaining > 0 else { return true }
        for start in stride(from: 0, to: try data.size(), by: Int(unshareStepBytes)) {
            let step = start..<start + unshareStepBytes
            let bytes = try data.sharedBytes(in: step)
            guard bytes > 0 else { continue }
            // Others take space meanwhile, such as the other stores that were copied with this one.
            guard try freeBytes() - (start < beginningBytes ? bytes : remaining) >= margin else { return false }
            try data.unshare(step)
            remaining -= bytes
        }
        return true
    }
}
