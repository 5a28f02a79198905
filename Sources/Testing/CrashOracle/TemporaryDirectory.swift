private import HoldfastPlatform

/// A new directory for a test, which is removed with its contents when the last reference to it is released.
public final class TemporaryDirectory: Sendable {
    /// The path of the directory.
    public let path: String

    /// Creates a directory in `parent`; without `parent`, in the directory that `TMPDIR` names, or in `/tmp`.
    ///
    /// - Throws: If the system cannot create the directory.
    public init(in parent: String? = nil) throws {
        path = "\(parent ?? System.temporaryDirectory)/holdfast-\(String(UInt64.random(in: 0...(.max)), radix: 36))"
        try FileSystem.makeDirectory(path)
    }

    deinit { try? FileSystem.removeTree(path) }

    /// The path of `name` inside the directory; this creates nothing.
    public func appending(_ name: String) -> String { "\(path)/\(name)" }
}
