import HoldfastCore
import HoldfastPlatform
import HoldfastStoreTools
import HoldfastTextFormats

/// A consistent read-only view of a store, whose content does not change while this value exists.
struct ClosedStore {
    let reader: StoreReader
    private let lock: DirectoryLock?

    /// Opens the store at `path` for reading, and locks writers out.
    ///
    /// If another process has the store open, this waits for as long as `--wait` allows.
    ///
    /// `alternative`: The user's alternative to stopping that process. It follows "Stop it" in the error message.
    init(_ path: String, alternative: String) throws {
        // The reader is opened first, so that a directory without a store gets the right error, and no LOCK file.
        reader = try StoreLocation(path).openReader()
        lock = try Self.lock(path, alternative: alternative)
    }

    /// Opens a snapshot: locks a closed store, or pins one commit of a store or replica that is in use.
    init(snapshotOf given: String) throws {
        let place = StoreLocation(given)
        if let staleness = place.updateFiles(within: 5000) {
            errorOutput("holdfast: '\(printable(given))' may lack writes: \(staleness.reason)")
        }
        guard (try? place.owner()) != nil else {
            try self.init(place.store, alternative: ", or run the command again.")
            return
        }
        self.init(try StoreReader.open(place.store, by: .transaction))
    }

    private init(_ reader: StoreReader) { (self.reader, lock) = (reader, nil) }

    /// Locks writers out of the store at `path` for the lifetime of the returned lock.
    ///
    /// Returns nil if no lock is needed because no process can write to the store.
    static func lock(_ path: String, alternative: String) throws -> DirectoryLock? {
        let data = path + "/" + DataFile.name
        // Do not create a LOCK file in a directory that has no store.
        guard FileSystem.exists(data) else { return nil }
        do {
            switch try DirectoryLock.attemptShared(path, beside: data, WaitOption.lockWait(for: path)) {
            case .held(let lock): return lock
            case nil: return nil
            case .busy(let lastWriter):
                throw HoldfastError(
                    code: .inUse,
                    message:
                        "A process has the store open (its LOCK was last written by \(Advice.owner(lastWriter))). "
                        + "Stop it" + alternative
                ).at(path)
            }
        } catch let error as SystemError {
            throw HoldfastError(error).at(path)
        }
    }

    /// Throws `damaged` if a full check finds an error.
    func checkIntegrity() throws {
        let report = try StoreCheck.run(reader, .full)
        guard let finding = report.findings.first(where: { $0.severity == .error }) else { return }
        throw HoldfastError(
            code: .damaged,
            message: "The store failed its check, so no result was printed: \(finding.message)"
        ).at(reader.path)
    }
}
