import Holdfast
import Platform

/// Where the files and the socket are for a path on the command line.
///
/// The path names a store, a replica's directory, or the directory of `holdfast-node`. A replica gets a new store with
/// each snapshot.
struct StoreLocation: Sendable {
    /// The directory with `data.mdb`.
    let store: String
    /// The directory in which a service has its socket.
    let socket: String

    init(_ path: String) {
        guard FileSystem.exists(path + "/" + DataFile.name) else {
            let found = [path, path + "/replica"].lazy.compactMap { replica in
                Self.current(replica).map { ($0, replica) }
            }
            (store, socket) = found.first ?? (path, path)
            return
        }
        let real = FileSystem.realPath(path)
        let parent = FileSystem.parent(of: real)
        (store, socket) = (path, Self.current(parent) == real ? parent : path)
    }

    /// The store that a replica's directory names; nil for another directory.
    private static func current(_ replica: String) -> String? {
        guard let bytes = try? File(regular: replica + "/CURRENT", 0).read(atMost: 256) else { return nil }
        let name = String(decoding: bytes, as: UTF8.self).filter { $0 != "\n" }
        return name.hasPrefix("store-") && !name.contains("/") ? replica + "/" + name : nil
    }
}
