import FoundationEssentials
import HoldfastCore
import HoldfastPlatform

/// The path, owner, group and permission bits of one file of a store.
private struct StoreFile {
    let path: String
    let name: String
    let owner: Int
    let group: Int
    let mode: Int

    /// Whether the file's group has both read and write permission.
    var isGroupAccessible: Bool { mode & 0o060 == 0o060 }

    /// Reads the attributes; nil if the file does not exist or is a symbolic link.
    init?(_ path: String, _ name: String = "") {
        let attributes = FileSystem.isLink(path) ? nil : try? FileManager.default.attributesOfItem(atPath: path)
        // The numbers are `Int` or `UInt`, depending on whether the program links all of Foundation.
        func number(_ key: FileAttributeKey) -> Int? {
            (attributes?[key] as? Int) ?? (attributes?[key] as? UInt).map { Int($0) }
        }
        guard let owner = number(.ownerAccountID), let group = number(.groupOwnerAccountID),
            let mode = number(.posixPermissions)
        else { return nil }
        (self.path, self.name, self.owner, self.group, self.mode) = (path, name, owner, group, mode)
    }
}

extension Diagnostics {
    /// The files that a process needs in order to use the store.
    private var files: [StoreFile] {
        let fixed = ["data.mdb", "lock.mdb", "LOCK", "reserve"]
        let own = ((try? FileSystem.names(in: store)) ?? fixed).filter {
            fixed.contains($0) || $0.hasPrefix("journal.")
        }
        return own.compactMap { StoreFile("\(store)/\($0)", $0) }
    }

    /// Finds files that every user of the machine can open.
    ///
    /// Group access is not reported: Kubernetes volumes rely on it for a service that does not own the files.
    mutating func checkPermissions() {
        guard let directory = StoreFile(FileSystem.realPath(store)) else { return }
        let files = [directory] + files
        for file in files where !FileSystem.isReadable(file.path) {
            let message = "'\(file.path)' cannot be opened."
            return addFinding(
                .fail,
                check: "permissions",
                message: message,
                action: "Run as a user who has access to it.",
                status: .notPermitted
            )
        }
        let owner = "user \(directory.owner)"
        let users = files.contains(where: \.isGroupAccessible) ? "\(owner) and group \(directory.group)" : owner
        let open = files.filter { $0.mode & 0o007 != 0 }.map { "'\($0.path)' has mode \(String($0.mode, radix: 8))" }
        guard !open.isEmpty else { return addFinding(.ok, check: "permissions", message: "Only \(users) can use it.") }
        addFinding(
            .warn,
            check: "permissions",
            message: "Every user of this machine has access: \(open.text).",
            action: "If the service runs as \(users.replacing(" and ", with: " or in ")), run: chmod -R o= "
                + "\(shellQuoted(store))"
        )
    }

    /// Finds files that root created, and that the service therefore cannot open.
    mutating func checkOwners() {
        let files = files
        guard let data = files.first(where: { $0.name == "data.mdb" }) else { return }
        let foreign = files.filter { file in
            let hasGroup = data.isGroupAccessible && file.isGroupAccessible && file.group == data.group
            return file.owner == 0 && data.owner != 0 && !hasGroup
        }
        guard !foreign.isEmpty else { return }
        let paths = foreign.map { shellQuoted($0.path) }.joined(separator: " ")
        let rest = "--reference=\(shellQuoted(data.path)) \(paths)"
        addFinding(
            .fail,
            check: "owner",
            message:
                "data.mdb belongs to user \(data.owner), but root created \(foreign.map(\.name).text), so the service "
                + "cannot open the store.",
            action: "As root, run: chown \(rest) && chmod \(rest)"
        )
    }
}
