import ArgumentParser
import HoldfastCore
import HoldfastPlatform
import HoldfastTextFormats
import HoldfastToolOptions
import Synchronization

/// The option `--wait`: how long a subcommand waits for a store that another process has open.
struct WaitOption: ParsableArguments {
    @Option(
        help: ArgumentHelp(
            "How long to wait for a process that has the store open (default 5s; 0s: do not wait). If several "
                + "processes use the store in turn, the timeout restarts for each one.",
            valueName: "duration"
        )
    )
    var wait: DurationArgument?

    /// The value of `--wait` in milliseconds; global, because some code that locks a store has no access to the
    /// options.
    private static let given = Atomic<UInt64>(5000)

    func validate() throws {
        if let wait { Self.given.store(wait.milliseconds, ordering: .relaxed) }
    }

    static var milliseconds: Int64 { Int64(clamping: given.load(ordering: .relaxed)) }
    static var isOn: Bool { milliseconds > 0 }

    /// The settings for waiting on the lock of `store`: the timeout from `--wait`, and a notice for long waits.
    ///
    /// The notice goes to standard error, and names the process that has the store open.
    static func lockWait(for store: String) -> LockWait {
        LockWait(milliseconds: UInt64(milliseconds)) {
            guard HoldfastTool.takesText else { return }
            let user = try? DirectoryLock.exclusiveHolder(of: store)
            let who =
                user.map { "its LOCK was last written by \(Advice.owner($0))" }
                ?? "other processes hold a read lock on it"
            errorOutput("holdfast: waiting for the store '\(printable(store))', which is in use: \(printable(who)).")
        }
    }

    /// Waits until no other process has `store` open, and reserves it; throws when `--wait` expires.
    ///
    /// `endsBySignals`: Whether a signal ends the process immediately, which is safe before the first change.
    /// `isOver`: Ends the wait early by returning true.
    static func reserve(_ store: String, endsBySignals: Bool = true, until isOver: (() -> Bool)? = nil)
        throws(HoldfastError)
    {
        var patience = lockWait(for: store)
        patience.isOver = isOver
        func wait() -> Result<Void, HoldfastError> {
            Result { () throws(HoldfastError) in try StoreReservation.acquire(store, patience) }
        }
        try (endsBySignals ? System.withImmediateTermination(wait) : wait()).get()
    }
}
