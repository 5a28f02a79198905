// Unsafe: statfs and ioctl take pointers to a path and to buffers, which are valid for the call.

internal import CHoldfastPlatform
internal import Glibc

extension FileSystem {
    /// The copy-on-write file systems, with their magic numbers in `statfs`.
    private enum CopyOnWriteKind: UInt32 {
        case btrfs = 0x9123_683E
        case zfs = 0x2FC1_2FC1
        case bcachefs = 0xCA45_1A4E

        init?(at path: String) {
            var status = statfs()
            guard unsafe statfs(path, &status) == 0 else { return nil }
            self.init(rawValue: UInt32(truncatingIfNeeded: status.f_type))
        }
    }

    /// Whether the file system of `path` is copy-on-write, so that even writes to preallocated space can fail.
    ///
    /// This includes files for which copy-on-write is disabled, because btrfs still copies them after a snapshot.
    package static func copiesOnWrite(at path: String) -> Bool { CopyOnWriteKind(at: path) != nil }

    /// Whether the file system of `path` is XFS, which overwrites a file in place unless that shares its blocks.
    package static func canUnshare(at path: String) -> Bool {
        var status = statfs()
        return unsafe statfs(path, &status) == 0 && status.f_type == 0x5846_5342
    }

    /// Makes btrfs overwrite the future files and subdirectories of a directory in place, like `chattr +C`.
    ///
    /// LMDB writes to its lock file through a memory map. If such a write needs new space on a full disk, the process
    /// gets SIGBUS. A failure is ignored, because only the directory's owner may do this, and a store works without it.
    package static func disableCopyOnWrite(in path: String) {
        guard hasBtrfsCopyOnWrite(path), let directory = try? File(path, O_RDONLY | O_DIRECTORY) else { return }
        // btrfs refuses the attribute until an inherited setting for compression has been removed.
        let attributes = holdfast_attributes(directory.descriptor) & ~CInt(holdfast_compress | holdfast_no_compress)
        _ = holdfast_set_attributes(directory.descriptor, attributes)
        _ = holdfast_set_attributes(directory.descriptor, attributes | CInt(holdfast_no_copy_on_write))
        withExtendedLifetime(directory) {}
    }

    /// Whether a file or directory is on btrfs and has copy-on-write enabled; false if it cannot be opened.
    ///
    /// Do not pass the lock file of an LMDB environment of this process: closing the file would release LMDB's locks.
    package static func hasBtrfsCopyOnWrite(_ path: String) -> Bool {
        guard CopyOnWriteKind(at: path) == .btrfs,
            let file = try? isDirectory(path) ? File(path, O_RDONLY) : .openAnnounced(path)
        else { return false }
        defer { withExtendedLifetime(file) {} }
        return holdfast_attributes(file.descriptor) & CInt(holdfast_no_copy_on_write) == 0
    }
}

extension File {
    /// The number of bytes in `range` whose blocks the file shares with others.
    package func sharedBytes(in range: Range<Int64> = 0..<Int64.max) throws(SystemError) -> Int64 {
        // FS_IOC_FIEMAP and FIEMAP_EXTENT_SHARED, whose header <linux/fs.h> conflicts with those of some C libraries.
        let request: UInt = 0xC020_660B
        let isShared: UInt64 = 0x2000
        let (headWords, extentWords, extentsMax) = (4, 7, 256)
        var start = range.lowerBound
        var bytes: Int64 = 0
        while start < range.upperBound {
            // A struct fiemap has the range, the number of extents found, and the room for them. Each extent that
            // follows has its offset in the first word, its length in the third, and its flags in the sixth.
            var map = [UInt64(start), UInt64(range.upperBound - start), 0, UInt64(extentsMax)]
            map += [UInt64](repeating: 0, count: extentsMax * extentWords)
            guard unsafe ioctl(descriptor, request, &map) == 0 else {
                throw SystemError(call: "ioctl(FS_IOC_FIEMAP)", number: errno, path: path)
            }
            let count = Int(map[2] >> 32)
            for extent in stride(from: headWords, to: headWords + count * extentWords, by: extentWords) {
                let part = (Int64(map[extent])..<Int64(map[extent] + map[extent + 2])).clamped(to: range)
                if map[extent + 5] & isShared != 0 { bytes += part.upperBound - part.lowerBound }
                start = part.upperBound
            }
            if count < extentsMax { break }
        }
        return bytes
    }

    /// Replaces the blocks in `range` that the file shares with others by copies of its own.
    ///
    /// Writes to the file wait meanwhile.
    package func unshare(_ range: Range<Int64>) throws(SystemError) {
        while case let length = min(range.upperBound, try size()) - range.lowerBound, length > 0,
            fallocate(descriptor, CInt(holdfast_unshare), off_t(range.lowerBound), off_t(length)) != 0
        {
            guard errno == EINTR else { throw SystemError(call: "fallocate", number: errno, path: path) }
        }
    }
}
