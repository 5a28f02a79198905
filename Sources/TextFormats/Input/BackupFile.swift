private import HoldfastPlatform

/// Recognises the forms of a backup that are a single file, whereas `restore` takes a directory.
package enum BackupFile {
    /// Says what the file at `path` is, and how to get a store from it; nil if it is not a regular file.
    package static func advice(for path: String) -> String? {
        guard let bytes = try? File(regular: path, 0).read(atMost: 512) else { return nil }
        let name = "'\(printable(path))'"
        // This is LMDB's magic number.
        if bytes.dropFirst(16).starts(with: [0xDE, 0xC0, 0xEF, 0xBE]) {
            // Copying this file alone would leave a journal beside it behind.
            if path.split(separator: "/").last == "data.mdb" {
                return "\(name) is only one file of a store or a backup. Give its directory, "
                    + "'\(printable(FileSystem.parent(of: path)))'."
            }
            return "\(name) is the data file of a backup. Put it into a directory under the name data.mdb, and restore "
                + "that directory: mkdir DIR && cp FILE DIR/data.mdb"
        }
        if bytes.starts(with: #"{"dump":"holdfast""#.utf8) {
            return "\(name) is a dump. Create a store from it, which you can then use or restore: holdfast load "
                + "DIR FILE"
        }
        return "\(name) is a file, but a backup is a directory with the file data.mdb. If it contains a backup or a "
            + "dump, unpack it first."
    }
}
