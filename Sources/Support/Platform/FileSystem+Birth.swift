// Unsafe: the C function takes pointers to a path and to two numbers, which are valid for the call.

private import CHoldfastPlatform
private import Glibc

extension FileSystem {
    /// The inode of a file or directory, and its time of birth since 1970, which together tell it from its copies.
    ///
    /// The time is 0 if the file system or the kernel does not provide it.
    package static func birth(of path: String) throws(SystemError) -> (inode: UInt64, nanoseconds: UInt64) {
        var (inode, nanoseconds): (UInt64, UInt64) = (0, 0)
        guard unsafe holdfast_birth(path, &inode, &nanoseconds) == 0 else {
            throw SystemError(call: "statx", number: errno, path: path)
        }
        return (inode, nanoseconds)
    }
}
