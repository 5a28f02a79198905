// Unsafe: paths, directory streams and stat buffers are passed to C as pointers that are valid for one call or loop.

internal import CHoldfastPlatform
internal import Glibc

/// The kind of a file system, according to `statfs`.
package enum FileSystemKind: Sendable, Hashable {
    /// A local disk, or memory.
    case local
    /// An overlay over another file system, where a write can change a file's identity while it is open.
    case overlay(String)
    /// A network file system, on which locks and memory maps are not reliable between machines.
    case network(String)
    /// A FUSE file system that is not known to be a network file system; usually on a local disk.
    case program(String)
}

/// Functions for directories and their entries.
package enum FileSystem {
    /// Creates a directory that only its owner can use.
    package static func makeDirectory(_ path: String) throws(SystemError) {
        try check("mkdir", path, unsafe mkdir(path, 0o700))
    }

    /// Renames `old` to `new`, and atomically replaces an existing file.
    package static func rename(_ old: String, to new: String) throws(SystemError) {
        try check("rename", old, unsafe Glibc.rename(old, new))
    }

    /// Creates a hard link, which works only within one file system.
    package static func link(_ old: String, as new: String) throws(SystemError) {
        try check("link", old, unsafe Glibc.link(old, new))
    }

    /// Removes a file.
    package static func remove(_ path: String) throws(SystemError) {
        try check("unlink", path, unsafe unlink(path))
    }

    /// Removes an empty directory.
    package static func removeDirectory(_ path: String) throws(SystemError) {
        try check("rmdir", path, unsafe rmdir(path))
    }

    /// Creates the directory and its missing parents durably, with the permissions that the umask allows.
    package static func makeDirectories(_ path: String) throws(SystemError) {
        guard !isDirectory(path) else { return }
        let above = parent(of: path)
        if above != path, !exists(above) { try makeDirectories(above) }
        do throws(SystemError) { try check("mkdir", path, unsafe mkdir(path, 0o777)) } catch {
            guard isDirectory(path) else { throw error }
        }
        try syncDirectoryEntry(of: path)
    }

    /// Removes a directory and everything in it; links are removed, not followed.
    ///
    /// `last`: The name of an entry that is removed after all others.
    package static func removeTree(_ path: String, last: String? = nil) throws(SystemError) {
        let names = try names(in: path)
        for name in names.filter({ $0 != last }) + names.filter({ $0 == last }) {
            let child = "\(path)/\(name)"
            if isLink(child) || !isDirectory(child) { try remove(child) } else { try removeTree(child) }
        }
        try removeDirectory(path)
    }

    /// Whether a symbolic link is at `path`.
    package static func isLink(_ path: String) -> Bool { entryType(path) == S_IFLNK }

    /// Whether `path` itself is a socket.
    package static func isSocket(_ path: String) -> Bool { entryType(path) == S_IFSOCK }

    /// Whether anything is at `path`, including a dangling symbolic link.
    package static func exists(_ path: String) -> Bool { entry(path) != nil }

    /// Whether this process may read `path`; the file is not opened, so a store does not take the check for a copy.
    package static func isReadable(_ path: String) -> Bool { unsafe faccessat(AT_FDCWD, path, R_OK, AT_EACCESS) == 0 }

    private static func entryType(_ path: String) -> mode_t? { entry(path).map { $0.st_mode & S_IFMT } }

    /// The status of the entry at `path`, without following a link; nil if there is none.
    static func entry(_ path: String) -> stat? {
        var status = stat()
        return unsafe lstat(path, &status) == 0 ? status : nil
    }

    /// Whether a directory is at `path`.
    package static func isDirectory(_ path: String) -> Bool {
        var status = stat()
        return unsafe stat(path, &status) == 0 && status.st_mode & S_IFMT == S_IFDIR
    }

    /// The names in a directory, in byte order, without `.` and `..`.
    package static func names(in path: String) throws(SystemError) -> [String] {
        guard let stream = unsafe opendir(path) else { throw SystemError(call: "opendir", number: errno, path: path) }
        defer { unsafe closedir(stream) }
        var names: [String] = []
        while let entry = unsafe readdir(stream) {
            let name = unsafe withUnsafePointer(to: &entry.pointee.d_name) { pointer in
                unsafe pointer.withMemoryRebound(to: CChar.self, capacity: 256) { unsafe String(cString: $0) }
            }
            if name != ".", name != ".." { names.append(name) }
        }
        return names.sorted()
    }

    /// The names that keep a directory from being empty: all except the `lost+found` of a file system's root.
    package static func occupants(of path: String) throws(SystemError) -> [String] {
        try names(in: path).filter { $0 != lostAndFound || !isDirectory("\(path)/\($0)") }
    }

    /// The directory into which `fsck` puts the files that have lost their names.
    package static let lostAndFound = "lost+found"

    /// Returns when the entries of the directory at `path` are on the disk.
    package static func syncDirectory(_ path: String) throws(SystemError) {
        try File(path, O_RDONLY | O_DIRECTORY).sync()
    }

    /// Makes the directory entry of the directory at `path` durable.
    ///
    /// It syncs the parent directory. If this process may not read the parent, it syncs the whole file system.
    package static func syncDirectoryEntry(of path: String) throws(SystemError) {
        do throws(SystemError) {
            try syncDirectory(path + "/..")
        } catch {
            guard error.number == EACCES else { throw error }
            let directory = try File(path, O_RDONLY | O_DIRECTORY)
            guard syncfs(directory.descriptor) == 0 else {
                throw SystemError(call: "syncfs", number: errno, path: path)
            }
        }
    }

    /// The device and the inode of a file or a directory.
    package static func identity(of path: String) throws(SystemError) -> FileIdentity {
        let status = try status(of: path)
        return FileIdentity(device: UInt64(status.st_dev), inode: UInt64(status.st_ino))
    }

    /// The absolute path of `path` without symbolic links; `path` itself if it does not exist.
    package static func realPath(_ path: String) -> String {
        guard let real = unsafe realpath(path, nil) else { return path }
        defer { unsafe free(real) }
        let resolved = unsafe String(cString: real)
        // A link in /proc, such as the root of a container's process, can lead to another file than its text names.
        return (try? identity(of: resolved)) == (try? identity(of: path)) ? resolved : path
    }

    /// The size of a file in bytes, without opening it.
    package static func size(of path: String) throws(SystemError) -> Int64 { Int64(try status(of: path).st_size) }

    /// The part of a file's size that has disk space, in bytes, without opening the file.
    package static func allocatedSize(of path: String) throws(SystemError) -> Int64 {
        let status = try status(of: path)
        return min(Int64(status.st_size), Int64(status.st_blocks) * 512)
    }

    /// The user ID of a file's owner.
    package static func owner(of path: String) throws(SystemError) -> UInt32 { try status(of: path).st_uid }

    /// The status of a file or a directory; this follows links.
    static func status(of path: String) throws(SystemError) -> stat {
        var status = stat()
        try check("stat", path, unsafe stat(path, &status))
        return status
    }

    /// The parent directory of `path`.
    package static func parent(of path: String) -> String {
        var path = Substring(path)
        while path.hasSuffix("/"), path.count > 1 { path.removeLast() }
        guard let slash = path.lastIndex(of: "/") else { return "." }
        return slash == path.startIndex ? "/" : String(path[..<slash])
    }

    /// Whether the file `identity` has been removed from `path` or replaced there; false if access is denied.
    package static func isRemovedOrReplaced(_ path: String, _ identity: FileIdentity) -> Bool {
        var status = stat()
        guard unsafe stat(path, &status) == 0 else { return errno == ENOENT || errno == ENOTDIR }
        return FileIdentity(device: UInt64(status.st_dev), inode: UInt64(status.st_ino)) != identity
    }

    /// Names a directory and this machine, for a message that may be read on another one.
    package static func location(of directory: String) -> String {
        "'\(realPath(directory))' on the machine \(System.hostName)"
    }

    /// The free space in bytes for ordinary users on the file system of `path`.
    package static func freeBytes(at path: String) throws(SystemError) -> UInt64 { try space(at: path).free }

    /// The free space and the size of the file system of `path`, in bytes; as in `df`, neither includes root's reserve.
    package static func space(at path: String) throws(SystemError) -> (free: UInt64, total: UInt64) {
        var status = statvfs()
        try check("statvfs", path, unsafe statvfs(path, &status))
        let (free, used) = (UInt64(status.f_bavail), UInt64(status.f_blocks) &- UInt64(status.f_bfree))
        return (free &* UInt64(status.f_frsize), (free &+ used) &* UInt64(status.f_frsize))
    }

    /// The kind of the file system of `path`, from the magic number in `statfs`.
    package static func kind(at path: String) throws(SystemError) -> FileSystemKind {
        var status = statfs()
        try check("statfs", path, unsafe statfs(path, &status))
        return switch UInt32(truncatingIfNeeded: status.f_type) {
        case 0x6969: .network("NFS")
        case 0xFF53_4D42, 0xFE53_4D42, 0x517B: .network("SMB")
        case 0x0102_1997: .network("9P")
        case 0x5346_414F: .network("AFS")
        case 0x00C3_6400: .network("Ceph")
        case 0x0116_1970: .network("GFS2")
        case 0x7461_636F: .network("OCFS2")
        case 0x794C_7630: .overlay("overlayfs")
        case 0x6573_5546: try fuse(at: path)
        default: .local
        }
    }

    /// The kind of a FUSE file system, from the list of mounts, because all FUSE file systems have the same magic
    /// number.
    private static func fuse(at path: String) throws(SystemError) -> FileSystemKind {
        let device = try identity(of: path).device
        let text = String(decoding: (try? File("/proc/self/mountinfo", O_RDONLY).readAll()) ?? [], as: UTF8.self)
        let type = MountTable(text).type(of: realPath(path), device: device)
        let kind = FileSystemKind.fuse(type)
        guard case .network(let name) = kind, System.variable(trustVariable) == "1" else { return kind }
        return .program(name)
    }

    /// The environment variable that, with the value `1`, states that no other machine writes to a FUSE file system.
    package static let trustVariable = "HOLDFAST_TRUST_FUSE"

    /// Whether the file system of `path` is mounted read-only.
    package static func isReadOnly(at path: String) -> Bool {
        var status = statvfs()
        return unsafe statvfs(path, &status) == 0 && status.f_flag & UInt(ST_RDONLY) != 0
    }

    private static func check(_ call: String, _ path: String, _ result: CInt) throws(SystemError) {
        guard result == 0 else { throw SystemError(call: call, number: errno, path: path) }
    }
}
