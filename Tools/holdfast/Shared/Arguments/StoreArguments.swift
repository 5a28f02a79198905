import ArgumentParser
import HoldfastCore
import HoldfastPlatform
import HoldfastToolOptions

/// The store argument and `--wait`, for subcommands that change a store or need exclusive access to it.
struct StoreArgument: ParsableArguments {
    @OptionGroup var path: StorePath
    @OptionGroup var waiting: WaitOption

    var store: String { path.store }

    /// Opens the store or connects to the service that has it open, runs `body`, and closes it even if `body` throws.
    func withStore<Result>(_ body: (StoreAccess) async throws -> Result) async throws -> Result {
        let access = try await StoreAccess(path.given)
        do {
            let result = try await body(access)
            await access.close()
            return result
        } catch {
            await access.close()
            // Errors from the failover state machine lack the store's path, which the suggested next command needs.
            throw (error as? HoldfastError)?.at(store) ?? error
        }
    }

    /// Runs `body`, which opens the store itself; if the store is in use, waits for it and runs `body` again.
    func retryingWhileInUse<Result>(_ body: () throws -> Result) throws -> Result {
        do {
            return try body()
        } catch let error as HoldfastError where error.code == .inUse && WaitOption.isOn {
            try WaitOption.reserve(store)
            return try body()
        }
    }
}

/// The store argument alone, for subcommands that never wait for another process.
struct StorePath: ParsableArguments {
    @Argument(
        help: ArgumentHelp("The store's directory.", valueName: "store"),
        completion: .directory
    )
    var given: String

    /// The directory with the store's files; for a replica, this is a subdirectory of the given path.
    var store: String { StoreLocation(given).store }

    func validate() throws { try checkPath(given) }
}

extension StoreOptions {
    /// The options with which the tool opens a store.
    ///
    /// Logging is off, because the tool prints errors itself and `doctor` reports the rest. There is no control socket,
    /// because the tool keeps a store open only briefly.
    static var tool: Self {
        var options = Self(logger: .silent)
        options.listens = false
        options.isPartOfService = false
        return options
    }
}

struct EpochOption: ParsableArguments {
    @Option(help: "Fail unless this is the store's current epoch.")
    var ifEpoch: UInt64?
}

/// The option `--reason`, which the history records with a change of primary or a removal of entries.
struct ReasonOption: ParsableArguments {
    @Option(help: "The reason, which the history records; at most \(LeadCause.bytesMax) bytes.")
    var reason: String?

    func validate() throws {
        guard reason?.utf8.count ?? 0 > LeadCause.bytesMax else { return }
        throw ValidationError("--reason has more than \(LeadCause.bytesMax) bytes.")
    }
}

@Sendable func tiersArgument(_ text: String) throws -> [[RegionID]] {
    try text.split(separator: ";", omittingEmptySubsequences: false).map { try regionsArgument(String($0)) }
}

@Sendable func regionArgument(_ text: String) throws -> RegionID {
    do throws(FailoverError) {
        return try RegionID(text)
    } catch {
        throw ValidationError(error.message)
    }
}

@Sendable func regionsArgument(_ text: String) throws -> [RegionID] {
    try text.split(separator: ",", omittingEmptySubsequences: false).map { try regionArgument(String($0)) }
}

/// Refuses an empty path, which usually comes from an empty shell variable.
func checkPath(_ path: String, _ what: String = "The store's directory") throws {
    if RemoteNode.isURL(path) { try RemoteNode.check(path) }
    guard path.isEmpty else { return }
    throw ValidationError("\(what) is an empty string: give a path, such as ./store.")
}

/// Refuses a path where no directory can be created, with a clearer message than the system's.
func checkNewDirectory(_ store: String) throws {
    try refuseDash(asDirectory: store)
    if FileSystem.exists(store) {
        guard !FileSystem.isDirectory(store) else { return }
        throw Failure(.alreadyExists, "'\(store)' already exists, and is not a directory.")
    }
    try checkPath(store)
    let parent = FileSystem.parent(of: store)
    guard FileSystem.isDirectory(parent) else {
        throw Failure(
            .alreadyExists,
            code: "notFound",
            "The store's parent directory '\(parent)' does not exist.",
            next: "mkdir -p \(shellQuoted(parent))"
        )
    }
}
