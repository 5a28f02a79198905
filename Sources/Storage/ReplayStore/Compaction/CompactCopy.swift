private import HoldfastBytes
internal import HoldfastLMDB
private import HoldfastPages
internal import HoldfastPlatform

/// Writes and verifies a copy of a data file without its free pages.
///
/// Unlike `holdfast compact`, which merges blocks, it keeps every row byte for byte, and also the number of the last
/// commit. Everything that an open store has cached therefore stays valid.
enum CompactCopy {
    /// Verifies the pages that LMDB will copy, and loads them into the page cache, so that the copy is quick.
    ///
    /// The caller must keep the writer from reusing pages. A damaged file is not compacted, because damage can hide
    /// rows that a recovery would still find in it.
    static func prepareSource(_ path: String) throws(HoldfastError) {
        let file = try DataFile.inspect(path)
        let meta = try pages { () throws(PageError) in try file.newestMeta() }
        try DataFile.verify(file, meta, .values)
        _ = try pages { () throws(PageError) in try checksums(of: file, meta) }
    }

    /// Copies `source`, the data file of `environment`; on return, the copy is verified and on the disk.
    static func write(_ environment: Environment, from source: File, to copy: File) throws(HoldfastError) {
        try engine { () throws(LMDBError) in try environment.writeCompactCopy(to: copy) }
        let (file, expected) = try pages { () throws(PageError) in
            let (original, file) = (try PageFile(source), try PageFile(copy))
            let meta = try original.newestMeta()
            try file.renumberCompactCopy(as: meta.transaction)
            return (file, try checksums(of: original, meta))
        }
        FaultPoint.reach(.swapCopy)
        try system { () throws(SystemError) in try copy.sync() }
        let meta = try pages { () throws(PageError) in try file.newestMeta() }
        try DataFile.verify(file, meta, .values)
        guard try pages({ () throws(PageError) in try checksums(of: file, meta) }) != expected else { return }
        throw HoldfastError(
            code: .ioFailed,
            message: "The rows of the compact copy differ from the store's, so the store was not changed. Check the "
                + "disk and the kernel log ('dmesg')."
        )
    }

    /// For each table's name, a checksum of all its keys and values in their order.
    private static func checksums(of file: PageFile, _ meta: Meta) throws(PageError) -> [[UInt8]: UInt64] {
        let snapshot = try PageSnapshot(file, meta)
        var checksums: [[UInt8]: UInt64] = [:]
        for (name, tree) in snapshot.tables {
            var cursor = try snapshot.cursor(tree)
            var checksum: UInt64 = 0
            while try cursor.next() {
                let value = try cursor.value()
                var link = cursor.key
                link.append(bigEndian: XXH3.hash64(value.span))
                link.append(bigEndian: checksum)
                checksum = XXH3.hash64(link.span)
            }
            checksums[name] = checksum
        }
        return checksums
    }
}
