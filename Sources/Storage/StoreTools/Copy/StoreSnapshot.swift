private import Glibc
package import HoldfastBytes
internal import HoldfastPlatform
private import ReplayFormat
package import ReplayStore

/// File operations for the snapshots that one replica sends to another.
package enum StoreSnapshot {
    /// The size and checksum of a file.
    package struct Written: Sendable, Hashable {
        package var bytes: UInt64
        package var checksum: Hash128
    }

    /// Computes the size and checksum of a file, or of its first `bytesMax` bytes.
    ///
    /// The file is hashed in chunks of 1 MiB with XXH3-128. The checksum is the XXH3-128 of the concatenated chunk
    /// hashes, so the file never has to be in memory at once.
    package static func checksum(_ path: String, bytesMax: Int = .max) throws(HoldfastError) -> Written {
        try system { () throws(SystemError) in
            let file = try File(path, O_RDONLY)
            var (bytes, sums) = (0, [UInt8]())
            while case let piece = try file.read(atMost: min(1 << 20, bytesMax - bytes)), !piece.isEmpty {
                let sum = XXH3.hash128(piece.span)
                sums.append(bigEndian: sum.high)
                sums.append(bigEndian: sum.low)
                bytes += piece.count
            }
            return Written(bytes: UInt64(bytes), checksum: XXH3.hash128(sums.span))
        }
    }

    /// Creates a hard link to a synced, immutable file, or copies the file if linking fails, as it does across file
    /// systems.
    package static func link(_ from: String, to: String) throws(HoldfastError) {
        if (try? FileSystem.link(from, as: to)) == nil { try copy(from, to: to) }
    }

    /// Syncs a file, and renames it within its file system.
    package static func move(_ from: String, to: String) throws(HoldfastError) {
        try system { () throws(SystemError) in
            try File(from, O_RDONLY).sync()
            try FileSystem.rename(from, to: to)
        }
    }

    /// Copies a file, and syncs the copy; `to` must not exist yet.
    package static func copy(_ from: String, to: String) throws(HoldfastError) {
        try system { () throws(SystemError) in
            let source = try File(from, O_RDONLY)
            let copy = try File(to, O_RDWR | O_CREAT | O_EXCL)
            while case let piece = try source.read(atMost: 1 << 20), !piece.isEmpty { try copy.write(piece) }
            try copy.sync()
        }
    }
}

extension ReplayStore {
    /// Writes a verified, synced snapshot of the store into a new directory, while the store stays in use.
    ///
    /// The copy runs in a single read transaction. LMDB cannot reuse pages while that is open, so the data file can
    /// grow.
    package func writeSnapshot(to directory: String, as purpose: Rewriting.Purpose = .same) async throws(HoldfastError)
    {
        let codec = codec
        try await read { (view) throws(HoldfastError) in
            let builder = try StoreBuilder(directory, file: DataFile.name)
            var rewriting = Rewriting(purpose)
            // A replica checkpoints so often that a slow writer leaves it with many small blocks.
            rewriting.mergesBlocks = view.superblock.mode != .local
            // Larger blocks would shrink by about a tenth, and every snapshot would compress the whole backlog again.
            rewriting.mergedEntriesMax = 64
            rewriting.keepsDictionaries = true
            var rewrite = StoreRewrite(rewriting: rewriting, codec: codec)
            let superblock = try rewrite.copy(view, to: builder)
            try StoreCompact.verifyCopy(
                at: directory,
                file: DataFile.name,
                superblock: superblock,
                checksums: try RowChecksums(view)
            )
            try builder.complete()
        }
    }
}
