import HoldfastCore
import HoldfastPlatform
import HoldfastTextFormats

/// Resolves a path from the command line to the directories of the store's files and of its control socket.
///
/// The path names a store, a replica's directory, or the directory of `holdfast-node`. The two directories differ for a
/// replica, which switches to a new store subdirectory whenever it installs a snapshot.
struct StoreLocation: Sendable {
    /// The directory with `data.mdb`, or the file of a ``PlugSnapshot``.
    let store: String
    /// The directory in which a service has its socket.
    let socket: String

    /// Whether the path is the URL of a node; ``store`` and ``socket`` are that URL then.
    var isRemote: Bool { RemoteNode.isURL(store) }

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

    /// The directory of the store or the replica that a file belongs to; nil if it is not one of a store's files.
    static func directory(ofFile path: String) -> String? {
        let name = String(path.split(separator: "/").last ?? "")
        let parent = FileSystem.parent(of: path)
        guard [DataFile.name, DataFile.reserveName, "lock.mdb", "LOCK"].contains(name) || name.hasPrefix("journal."),
            FileSystem.exists(parent + "/" + DataFile.name)
        else { return nil }
        return StoreLocation(parent).socket
    }

    /// Opens the store for reading, without waiting for a replica to catch up with its log.
    func openReader() throws(HoldfastError) -> StoreReader {
        if isRemote { return try RemoteNode(store).openReader() }
        guard let snapshot = try PlugSnapshot.open(store) else { return try StoreReader.open(store) }
        try snapshot.verifySize()
        return try snapshot.openReader()
    }

    /// The process that has the store open for writing; nil if there is none.
    func owner() throws -> String? {
        isRemote ? try RemoteNode(store).owner() : try DirectoryLock.exclusiveHolder(of: store)
    }

    /// Connects to the service that has the store open; nil if none listens.
    func connect(within milliseconds: Int64) throws(HoldfastError) -> (any ServiceConnection)? {
        guard !isRemote else { return try RemoteNode(store) }
        return try ControlClient(in: socket, within: milliseconds, isOperator: true) { () throws(HoldfastError) in
            try StoreReader.open(store).superblock().store
        }
    }

    /// The last delivery error of each region, as reported by the store's service; empty without a service.
    func sendErrors() -> [RegionID: String] {
        var errors: [RegionID: String] = [:]
        for row in regionHealth() {
            if let region = try? row.required("region", RegionID.self) {
                errors[region] = try? row.optional("lastError")
            }
        }
        return errors
    }

    /// For how long the primary has been unable to confirm writes; nil if it is not blocked, or no service responds.
    func blockedMilliseconds(of primary: RegionID) -> Int64? {
        // Among replicas only the leader knows, and the status of any node includes the leader's deliveries.
        let rows = isRemote ? (try? RemoteNode(store).deliveries()) ?? [] : regionHealth()
        return try? rows.first { (try? $0.required("region")) == primary }?.optional("blockedMs")
    }

    private func regionHealth() -> [JSONFields] {
        let health = try? connect(within: 500)?.execute(ControlMessage("health"), within: 500)
        return (try? health?.members.required("regions", [JSONFields].self)) ?? []
    }

    /// The store that a replica directory's CURRENT file points to; nil for any other directory.
    private static func current(_ replica: String) -> String? {
        guard let bytes = try? File(regular: replica + "/CURRENT", 0).read(atMost: 256) else { return nil }
        let name = String(decoding: bytes, as: UTF8.self).filter { $0 != "\n" }
        return name.hasPrefix("store-") && !name.contains("/") ? replica + "/" + name : nil
    }
}
