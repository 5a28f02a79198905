import HoldfastCore
import HoldfastPlatform

/// The store that `append` writes to, which is closed while the input is idle so that a replay can deliver the writes.
///
/// A connection to a service stays open, because it blocks no other process.
final class AppendStore {
    /// How long the store stays open without input, and how long steady input may hold it while another process waits.
    private static let holdMilliseconds: Int64 = 1000

    private let path: StorePath
    private let interruption: Interruption
    private var access: StoreAccess?
    private var openedAt: Int64 = 0

    init(_ path: StorePath, _ interruption: Interruption) { (self.path, self.interruption) = (path, interruption) }

    func openIfNeeded() async throws(HoldfastError) -> StoreAccess {
        if let access { return access }
        let access = try await StoreAccess(path.given, endsBySignals: false) { [interruption] in
            interruption.signal != nil
        }
        (self.access, openedAt) = (access, System.elapsedMilliseconds)
        return access
    }

    /// Whether the store should be closed now; `idleMilliseconds` is the time since the last input.
    func shouldYieldLock(idleMilliseconds: Int64) -> Bool {
        guard access?.isOwn == true else { return false }
        guard idleMilliseconds < Self.holdMilliseconds else { return true }
        let hasHadTurn = idleMilliseconds > 0 || System.elapsedMilliseconds - openedAt >= Self.holdMilliseconds
        return hasHadTurn && DirectoryLock.hasWaiters(path.store)
    }

    /// Closes the store, then waits up to 100 ms for a waiting process to acquire its lock.
    func yieldLock() async {
        await close()
        for _ in 0..<20
        where DirectoryLock.hasWaiters(path.store) && (try? DirectoryLock.exclusiveHolder(of: path.store)) == nil {
            try? await Task.sleep(for: .milliseconds(5))
        }
    }

    func close() async { await access.take()?.close() }
}
