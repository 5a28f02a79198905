package import Bytes
private import Glibc
internal import Platform
package import ReplayStore

/// Writes a copy of a store's file as of one commit for another replica, while the store is in use.
package enum StoreSnapshot {
    /// The size and checksum of a file.
    package struct Written: Sendable, Hashable {
        package var bytes: UInt64
        package var checksum: Hash128
    }

    /// Computes the size and checksum of a file.
    ///
    /// The checksum is the XXH3-128 over the XXH3-128 of each MiB, so that it can be computed piece by piece.
    package static func checksum(_ path: String) throws(HoldfastError) -> Written {
        try system { () throws(SystemError) in
            let file = try File(path, O_RDONLY)
            var (bytes, sums) = (0, [UInt8]())
            while case let piece = try file.read(atMost: 1 << 20), !piece.isEmpty {
                let sum = XXH3.hash128(piece.span)
                sums.append(bigEndian: sum.high)
                sums.append(bigEndian: sum.low)
                bytes += piece.count
            }
            return Written(bytes: UInt64(bytes), checksum: XXH3.hash128(sums.span))
        }
    }

    /// Gives a synced file that never changes a second name, or copies it if that is on another file system.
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
    /// Writes the store as of one commit into a new directory, verified and synced, while the store is in use.
    ///
    /// This needs one read transaction, during which the store's file can grow.
    package func writeSnapshot(to directory: String, as purpose: Rewriting.Purpose = .same) async throws(HoldfastError)
    {
        let codec = codec
        try await read { (view) throws(HoldfastError) in
            let builder = try StoreBuilder(directory, file: DataFile.name)
            var rewrite = StoreRewrite(rewriting: Rewriting(purpose), codec: codec)
            let superblock = try rewrite.copy(view, to: builder)
            try StoreCompact.verify(directory, DataFile.name, superblock, try CarriedRows(view))
            try builder.complete()
        }
    }
}
