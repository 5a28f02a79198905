import Holdfast
import Platform
import TextFormats

// A running replica keeps its newest changes in memory, and can be behind the log. So before the tool reads a replica's
// files, it asks the replica to apply everything that was acknowledged, and to write it to them.

/// Why the files of a running replica may lack acknowledged writes.
struct Staleness {
    var reason: String
    /// Whether the replica has a socket for this user, so that another attempt can succeed.
    var isTemporary: Bool

    /// Fails a command whose `result` is kept in place of the store, such as a backup.
    func throwIfTemporary(_ result: String) throws {
        guard isTemporary else { return }
        throw Failure(
            .inUse,
            code: "mayLackWrites",
            "\(result) was written and can be used, but may lack the newest writes. Repeat the command when the "
                + "replica reaches its log again."
        )
    }
}

extension StorePath {
    /// Returns when the store's files have every acknowledged write; otherwise prints a warning, and returns the reason.
    @discardableResult
    func waitForReplica(milliseconds: Int64 = 5000) -> Staleness? {
        guard let staleness = StoreLocation(given).updateFiles(within: milliseconds) else { return nil }
        let text = "The result may lack writes that were acknowledged: \(staleness.reason)"
        errorOutput(
            HoldfastTool.takesText ? "holdfast: \(printable(text))" : JSON.object([("warning", text.json)]).line
        )
        return staleness
    }

    /// Opens the store for reading, with every write that was acknowledged before.
    func openReader() throws(HoldfastError) -> StoreReader {
        waitForReplica()
        return try StoreLocation(given).openReader()
    }
}

extension StoreArgument {
    func openReader() throws(HoldfastError) -> StoreReader { try path.openReader() }
}

extension StoreLocation {
    var isReplica: Bool { socket != store }

    func updateFiles(within milliseconds: Int64) -> Staleness? {
        guard isReplica, (try? DirectoryLock.user(of: store)) != nil else { return nil }
        do throws(HoldfastError) {
            guard let client = try connect(within: milliseconds) else {
                return Staleness(
                    reason: "the replica has no control socket that this user can use.",
                    isTemporary: false
                )
            }
            _ = try client.ask(ControlMessage("look"), within: milliseconds)
            return nil
        } catch {
            let cause = error.code == .outcomeUnknown ? "It gave no answer." : error.message
            return Staleness(reason: "the replica could not confirm that it is up to date. \(cause)", isTemporary: true)
        }
    }
}
