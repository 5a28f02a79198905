import HoldfastCore
import HoldfastPlatform
import HoldfastTextFormats

// A read barrier for replicas. A running replica keeps its newest changes in memory, and can lag behind the log. Before
// the tool reads a replica's files, it therefore asks the replica to apply every acknowledged command and to flush the
// result to disk.

/// Why the files of a replica may lack acknowledged writes.
struct Staleness {
    var reason: String
    /// Whether a retry can succeed; false if the replica has no control socket that this user can use.
    var isTemporary: Bool
    /// The error of the request to the replica; nil if none could be sent.
    var cause: HoldfastError?

    /// Throws if a retry could bring the replica up to date; for commands whose output must be a complete copy.
    ///
    /// `result`: The name of that output in the message, such as "The backup".
    func throwIfTemporary(_ result: String) throws {
        guard isTemporary else { return }
        throw Failure(
            .inUse,
            code: "mayLackWrites",
            "\(result) was written and can be used, but may lack the newest writes. Repeat the command when the "
                + "replica is running and can reach its log."
        )
    }
}

extension StorePath {
    /// Waits until the store's files contain every acknowledged write.
    ///
    /// If that cannot be confirmed, this prints a warning and returns the reason.
    @discardableResult
    func waitForReplica(milliseconds: Int64 = 5000) -> Staleness? {
        guard let staleness = StoreLocation(given).updateFiles(within: milliseconds) else { return nil }
        HoldfastTool.warn("The result may lack writes that were acknowledged: \(staleness.reason)")
        return staleness
    }

    /// Opens the store for reading, after waiting for a running replica to flush all acknowledged writes to its files.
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
        guard isReplica else { return nil }
        guard (try? DirectoryLock.exclusiveHolder(of: store)) != nil else {
            guard LastShutdown(of: store) == .unclean else { return nil }
            return Staleness(
                reason: "the replica was not closed cleanly, so its newest writes may be only in the replicated log. "
                    + "It gets them again when it starts.",
                isTemporary: true
            )
        }
        do throws(HoldfastError) {
            guard let client = try connect(within: milliseconds) else {
                return Staleness(
                    reason: "the replica has no control socket that this user can use.",
                    isTemporary: false
                )
            }
            _ = try client.execute(ControlMessage("look"), within: milliseconds)
            return nil
        } catch {
            let cause = error.code == .outcomeUnknown ? "It did not respond." : error.message
            return Staleness(
                reason: "the replica could not confirm that it is up to date. \(cause)",
                isTemporary: true,
                cause: error
            )
        }
    }
}
