import HoldfastCore
import HoldfastPlatform

extension Diagnostics {
    /// Advises a compaction if the data file has many free pages that the store will not return by itself.
    mutating func checkFreePages(_ reader: StoreReader, fileBytes: UInt64) {
        // A damaged free list is a matter for `check`.
        guard let space = try? reader.withSnapshot({ (view) throws(HoldfastError) in try view.space() }) else { return }
        let isRemote = StoreLocation(store).isRemote
        let diskFreeBytes = isRemote ? .max : (try? FileSystem.freeBytes(at: store)) ?? .max
        guard space.freeBytes >= max(CompactionTrigger.freeBytesMin(diskFreeBytes: diskFreeBytes), fileBytes / 2) else {
            return
        }
        let command = "holdfast compact \(isRemote ? "DIRECTORY" : shellQuoted(store)) --in-place --yes"
        let action =
            holder == nil && !isRemote
            ? "To return them to the file system, run: \(command)"
            : "An open store compacts itself once its data takes less than a quarter of the file, and less than "
                + "\(bytesText(CompactionTrigger.liveBytesMax)), if the disk has room for a copy of that data. "
                + "With more data, stop its process and run: \(command)"
        // Free pages do no harm while the disk has plenty of space.
        addFinding(
            diskFreeBytes < space.freeBytes ? .warn : .ok,
            check: "free pages",
            message: "\(bytesText(space.freeBytes)) of the data file are free pages.",
            action: action
        )
    }
}
