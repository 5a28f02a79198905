public import ReplayStore

/// Enforces fencing tokens: stores the highest epoch durably, and refuses senders with an older one.
///
/// Each promotion in a deployment increments the epoch. Check every call with the same guard: once it has admitted a
/// call of the new primary, it refuses the calls of the old one.
///
/// The guard stores only the epoch, not the effect of a call. An admitted call can still take effect after another task
/// has admitted a higher epoch. To prevent that, let only one task at a time check and apply calls. Or do both in one
/// transaction, with `apply` of an ``AppliedLedger`` or, in your own database, with ``FencingEpoch``.
///
/// The guard has its own directory, which only one process can open at a time. A receiver with an ``AppliedLedger``
/// needs no guard: ``AppliedLedger/admit(_:)`` does the same.
public final class FencingGuard: Sendable {
    /// A guard is a ledger that records no writes, only the epoch.
    private let ledger: AppliedLedger
    /// The LMDB map size, 16 MiB, which is far more than the guard's two rows (format and epoch) need.
    private static let mapSizeBytes = 16 << 20

    private init(_ ledger: AppliedLedger) { self.ledger = ledger }

    /// Creates a guard at `path` that has seen no epoch, and opens it.
    ///
    /// The guard is durable on return.
    ///
    /// - Parameter path: An empty directory, or a new one in an existing parent directory. A new one gets the mode
    ///   0700.
    /// - Returns: The open guard.
    /// - Throws: ``HoldfastError``, as ``AppliedLedger/create(at:mapSizeBytes:)`` does.
    public static func create(at path: String) async throws(HoldfastError) -> FencingGuard {
        FencingGuard(try await AppliedLedger.create(at: path, mapSizeBytes: mapSizeBytes))
    }

    /// Opens the guard at `path`.
    ///
    /// - Parameter path: The guard's directory.
    /// - Returns: The open guard.
    /// - Throws: ``HoldfastError``, as ``AppliedLedger/open(at:mapSizeBytes:)`` does.
    public static func open(at path: String) async throws(HoldfastError) -> FencingGuard {
        FencingGuard(try await AppliedLedger.open(at: path, mapSizeBytes: mapSizeBytes))
    }

    /// The highest epoch that the guard has stored; 0 before the first.
    public var highest: UInt64 { ledger.highestEpoch }

    /// Throws if the sender's epoch is below the highest that the guard has seen; otherwise stores it as the highest.
    ///
    /// The highest epoch is durable on return, so older senders stay refused after a crash.
    ///
    /// - Parameter epoch: The sender's epoch, at least 1.
    /// - Returns: Whether it is higher than all earlier ones.
    /// - Throws: ``HoldfastError``, as ``AppliedLedger/admit(_:)`` does: `staleEpoch` for an epoch below the highest
    ///   one, which is in `count`.
    /// - Complexity: Two syncs if the epoch is higher than the stored one, and none otherwise.
    @discardableResult
    public func admit(_ epoch: UInt64) async throws(HoldfastError) -> Bool { try await ledger.admit(epoch) }

    /// Waits for the calls in progress, closes the guard and releases the directory.
    ///
    /// Closing a closed guard does nothing.
    public func close() async { await ledger.close() }
}
