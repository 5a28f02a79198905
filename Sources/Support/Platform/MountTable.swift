/// The mounts of a process, as `/proc/self/mountinfo` lists them.
package struct MountTable: Sendable {
    package struct Mount: Sendable, Hashable {
        /// The major and minor number of the device, as in `stat` for a file there.
        package var major: UInt32
        package var minor: UInt32
        /// The mount point.
        package var place: String
        /// The type of the file system, such as `ext4` or `fuse.sshfs`.
        package var type: String
    }

    /// The mounts in the order in which they were made; of two at the same mount point, the later one is visible.
    package let mounts: [Mount]

    /// Parses the lines of `mountinfo`; skips truncated and unknown ones.
    package init(_ text: String) {
        mounts = text.split(separator: "\n").compactMap { line in
            let fields = line.split(separator: " ", omittingEmptySubsequences: false)
            // The fields: ID, parent, device, root, mount point, options, any number of optional fields, a dash, type,
            // source, options.
            guard fields.count > 6, let dash = fields[6...].firstIndex(of: "-"), dash + 1 < fields.count else {
                return nil
            }
            let numbers = fields[2].split(separator: ":").compactMap { UInt32($0) }
            guard numbers.count == 2 else { return nil }
            return Mount(
                major: numbers[0],
                minor: numbers[1],
                place: Self.unescaped(fields[4]),
                type: Self.unescaped(fields[dash + 1])
            )
        }
    }

    /// The type of the file system of `path`, an absolute path without symbolic links; nil if no mount matches.
    ///
    /// Mounts are matched by device number first, because a bind mount has the device of its source. For some file
    /// systems, `stat` returns a different number than `mountinfo`; then the longest matching mount point is used.
    package func type(of path: String, device: UInt64) -> String? {
        // The bits of the major and minor numbers are interleaved in the device number.
        let major = UInt32(truncatingIfNeeded: device >> 8 & 0xFFF | device >> 32 & ~0xFFF)
        let minor = UInt32(truncatingIfNeeded: device & 0xFF | device >> 12 & ~0xFF)
        func longest(_ mounts: [Mount]) -> Mount? {
            mounts.filter { mount in
                mount.place == "/" || path == mount.place || path.hasPrefix(mount.place + "/")
            }.enumerated().max { ($0.element.place.utf8.count, $0.offset) < ($1.element.place.utf8.count, $1.offset) }?
            .element
        }
        let same = mounts.filter { ($0.major, $0.minor) == (major, minor) }
        return (longest(same) ?? same.last ?? longest(mounts))?.type
    }

    /// Replaces the escapes for spaces and other bytes, which have a backslash and three octal digits.
    private static func unescaped(_ text: Substring) -> String {
        var (bytes, rest) = ([UInt8](), text.utf8[...])
        while let byte = rest.popFirst() {
            let digits = rest.prefix(3)
            if byte == UInt8(ascii: "\\"), digits.count == 3,
                let value = UInt8(String(decoding: digits, as: UTF8.self), radix: 8)
            {
                bytes.append(value)
                rest = rest.dropFirst(3)
            } else {
                bytes.append(byte)
            }
        }
        return String(decoding: bytes, as: UTF8.self)
    }
}

extension FileSystemKind {
    /// The kind of a FUSE file system, from its type in the list of mounts.
    package static func fuse(_ type: String?) -> Self {
        let name = type.map { $0.hasPrefix("fuse.") ? String($0.dropFirst(5)) : $0 } ?? "FUSE"
        return networks.contains(name) ? .network(name) : .program(name)
    }

    /// FUSE file systems that several machines can mount at once, each with its own locks and page cache.
    private static let networks: Set<String> = ["sshfs", "glusterfs", "ceph", "ceph-fuse"]

    /// The sentence for an error message that explains how to allow a store on this network file system anyway.
    ///
    /// It is empty unless this is a FUSE network file system, because only those can be allowed.
    package var trustAdvice: String {
        guard case .network(let name) = self, Self.networks.contains(name) else { return "" }
        return " If no other machine ever writes there, \(FileSystem.trustVariable)=1 in the environment lets it open."
    }
}
