// Unsafe: paths are passed to C as pointers that are valid for the call.

private import CHoldfastPlatform
private import Glibc

/// The owner and the permissions of a file.
struct FileOwner {
    private let user: UInt32
    private let group: UInt32
    /// The permission bits; nil for the defaults of a new file.
    private let mode: UInt32?
    /// The POSIX access ACL in the kernel's encoding, if there is one; the group bits of `mode` are then its mask.
    private let acl: [UInt8]?

    private static let aclAttribute = "system.posix_acl_access"

    /// Reads the owner of the file `data`, or of its directory if the file does not exist.
    ///
    /// Files beside a data file need the same owner, so that a command run by root does not lock a service out of its
    /// own store.
    init(ofFilesBeside data: String) throws(SystemError) {
        let file = try? FileSystem.status(of: data)
        let status = if let file { file } else { try FileSystem.status(of: FileSystem.parent(of: data)) }
        (user, group, mode) = (status.st_uid, status.st_gid, file.map { $0.st_mode & 0o777 })
        acl = (mode ?? 0) & 0o070 == 0 ? nil : Self.readACL(of: data)
    }

    private static func readACL(of path: String) -> [UInt8]? {
        // Linux limits an attribute to 64 KiB.
        var bytes = [UInt8](repeating: 0, count: 64 << 10)
        let count = unsafe getxattr(path, aclAttribute, &bytes, bytes.count)
        return count > 0 ? Array(bytes[..<count]) : nil
    }

    /// Whether the members of the group have other permissions than everyone else.
    private var isGroupDistinct: Bool {
        guard let mode else { return true }
        var groupBits = mode >> 3 & 0o7
        if let acl {
            // A header of 4 bytes precedes entries of 8, which begin with a tag and the permissions of 2 bytes each,
            // little-endian. The tag 4 is that of the owning group.
            let entries = stride(from: 4, through: acl.count - 8, by: 8).map { (tag: acl[$0], bits: acl[$0 + 2]) }
            groupBits &= entries.first { $0.tag == 4 }.map { UInt32($0.bits) } ?? 0o7
        }
        return groupBits != mode & 0o7
    }

    /// Whether `file` has this user, and also this group unless the group makes no difference.
    fileprivate func owns(_ file: File) throws(SystemError) -> Bool {
        let owner = try file.owner()
        return owner.user == user && (owner.group == group || !isGroupDistinct)
    }

    /// Whether a file that this process creates gets this owner and these permissions anyway, without `fchown`.
    var isOwn: Bool { user == geteuid() && group == getegid() && (mode == nil || mode == 0o600) }

    /// Gives a new file this owner and these permissions, as far as the system allows it.
    func apply(to file: File) throws(SystemError) {
        // An ordinary user cannot give a file to another user, but can choose one of the user's own groups.
        if fchown(file.descriptor, user, group) != 0 { _ = fchown(file.descriptor, uid_t.max, group) }
        guard let mode else { return }
        // Without the data file's group and ACL, the group bits would grant access to the wrong users.
        var keepsGroupBits = try file.owner().group == group || !isGroupDistinct
        if keepsGroupBits, let acl {
            // A container cannot set an ACL that names users outside it, but the file may have inherited one.
            _ = unsafe fsetxattr(file.descriptor, Self.aclAttribute, acl, acl.count, 0)
            keepsGroupBits = unsafe fgetxattr(file.descriptor, Self.aclAttribute, nil, 0) > 0
        }
        _ = fchmod(file.descriptor, keepsGroupBits ? mode : mode & ~0o070)
    }

    /// Gives the socket file at `path` this owner and these permissions; a socket cannot be opened as a file.
    ///
    /// A symbolic link at `path` is not followed. Failing to set the permissions is an error, because wrong ones would
    /// let other users send commands.
    func apply(toSocket path: String) throws(SystemError) {
        // The owner, group and permissions are usually correct already, and checking is faster than setting them.
        if let has = FileSystem.entry(path), has.st_mode == S_IFSOCK | (mode ?? 0o600),
            (has.st_uid, has.st_gid) == (user, group)
        {
            return
        }
        var keepsGroupBits = unsafe lchown(path, user, group) == 0 || lchown(path, uid_t.max, group) == 0
        if keepsGroupBits, let acl {
            _ = unsafe lsetxattr(path, Self.aclAttribute, acl, acl.count, 0)
            keepsGroupBits = unsafe lgetxattr(path, Self.aclAttribute, nil, 0) > 0
        }
        let mode = (mode ?? 0o600) & (keepsGroupBits ? 0o777 : 0o707)
        guard unsafe fchmodat(AT_FDCWD, path, mode, AT_SYMLINK_NOFOLLOW) == 0 else {
            throw SystemError(call: "fchmodat", number: errno, path: path)
        }
    }
}

extension File {
    /// Opens a file of a store, and creates it if it does not exist.
    ///
    /// A new file has the owner, the group and the permissions of the file `data` from the start.
    ///
    /// - Throws: `ELOOP` for a symbolic link.
    package static func open(_ path: String, _ flags: CInt, beside data: String) throws(SystemError) -> File {
        while true {
            do throws(SystemError) {
                return try File(regular: path, flags | O_NOFOLLOW)
            } catch {
                guard error.number == ENOENT else { throw error }
            }
            do throws(SystemError) {
                return try make(path, flags, beside: data)
            } catch {
                // Another process created the file first.
                guard error.number == EEXIST else { throw error }
            }
        }
    }

    /// Gives this file the owner, the group and the permissions of the file `data`, as far as the system allows it.
    ///
    /// - Returns: Whether the same users have access to both files now.
    @discardableResult package func copyOwner(of data: String) throws(SystemError) -> Bool {
        let owner = try FileOwner(ofFilesBeside: data)
        try owner.apply(to: self)
        return try owner.owns(self)
    }

    /// Creates a file as ``open(_:_:beside:)`` does.
    ///
    /// - Throws: `EEXIST` if the file exists.
    package static func make(_ path: String, _ flags: CInt, beside data: String) throws(SystemError) -> File {
        let owner = try FileOwner(ofFilesBeside: data)
        if !owner.isOwn, let file = try? File(FileSystem.parent(of: path), O_RDWR | CInt(holdfast_unnamed)) {
            try owner.apply(to: file)
            let source = "/proc/self/fd/\(file.descriptor)"
            if unsafe linkat(AT_FDCWD, source, AT_FDCWD, path, AT_SYMLINK_FOLLOW) == 0 {
                return try File(regular: path, flags | O_NOFOLLOW)
            }
            if errno == EEXIST { throw SystemError(call: "linkat", number: EEXIST, path: path) }
        }
        // Create the file directly under its name, because the file system does not support `O_TMPFILE`, or the file
        // needs no change of owner.
        let file = try File(path, flags | O_CREAT | O_EXCL | O_NOFOLLOW)
        if !owner.isOwn { try owner.apply(to: file) }
        return file
    }
}
