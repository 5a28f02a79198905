private import Dispatch
internal import HoldfastPlatform
public import ReplayFormat
public import ReplayStore

/// The receiver's store: a durable record of the writes that were applied, so that each is applied exactly once.
///
/// A replay delivers writes at least once, so a write can arrive again. The ledger has its own directory, which only
/// one process can open at a time. Use it in one of two ways:
///
/// - **Exactly once**: `apply(_:epoch:_:)` passes the new writes to your closure, together with a key-value store for
///   the receiver's state. The state and the identities of the writes are committed in one transaction, so after a
///   crash either both are stored or neither is.
/// - **At least once, with rare duplicates**: ``filter(_:)`` returns the new writes, the receiver applies them to any
///   other system, and ``record(_:epoch:)`` marks them as applied. After a crash between these steps, the writes count
///   as new again, so their effect must be idempotent.
///
/// A receiver with its own database stores an ``AppliedSet`` there instead, in the transaction of the effect.
///
/// Every change is durable when its call returns: it survives a crash of the process, a crash of the system and a power
/// loss. When a call throws, nothing has changed, unless the code is `poisoned`: then the outcome is unknown until the
/// ledger is opened again. Calls run one after another, in their order.
///
/// Always create, back up and restore a ledger together with the data that it protects. An empty or outdated ledger
/// next to existing data causes writes to be applied twice, which is why `open` never creates a ledger.
///
/// Never remove a ledger's `LOCK` file, because two processes could then open the ledger, and each would rely on the
/// identities cached in its own memory.
public final class AppliedLedger: Sendable {
    /// The default size of a ledger's address space: 64 GiB.
    public static let mapSizeBytes = 64 << 30

    /// The ledger's directory.
    public let path: String
    private let processID = System.processID
    private let queue: DispatchQueue
    private let openLedger: Lock<OpenLedger?>
    private let cachedStatus: Lock<CachedStatus>

    /// A copy of the highest epoch and of the fatal error, if any, that can be read without waiting for a transaction.
    private struct CachedStatus: Sendable {
        var highestEpoch: UInt64
        var poison: HoldfastError?
    }

    private init(_ path: String, _ queue: DispatchQueue, _ ledger: OpenLedger) {
        self.path = path
        self.queue = queue
        openLedger = Lock(ledger)
        cachedStatus = Lock(CachedStatus(highestEpoch: ledger.core.epoch.highest))
    }

    // MARK: Opening and closing

    /// Creates an empty ledger at `path`, and opens it.
    ///
    /// The ledger is durable on return. Create it only once, together with the receiver's data: with a new ledger
    /// beside old data, every write counts as new and is applied again. When this throws, there is no ledger at `path`.
    /// The next attempt reuses the files that a failed one has left.
    ///
    /// - Parameters:
    ///   - path: An empty directory, or a new one in an existing parent directory. A new one gets the mode 0700.
    ///   - mapSizeBytes: The address space to reserve, which limits the size of the ledger. It costs no memory and no
    ///     disk space. If the system refuses it, half of it is tried, down to 16 MiB.
    /// - Returns: The open ledger.
    /// - Throws: ``HoldfastError``, with `alreadyExists`, `inUse`, `alreadyOpen`, `networkFileSystem`, `notFound`,
    ///   `notPermitted`, `damaged`, `full` or `ioFailed`.
    public static func create(
        at path: String,
        mapSizeBytes: Int = AppliedLedger.mapSizeBytes
    ) async throws(HoldfastError) -> AppliedLedger {
        try await openOnQueue(path) { () throws(HoldfastError) in
            try OpenLedger.create(at: path, mapSizeBytes: mapSizeBytes)
        }
    }

    /// Opens the ledger at `path`.
    ///
    /// It has the changes of every call that has returned.
    ///
    /// - Parameters:
    ///   - path: The ledger's directory.
    ///   - mapSizeBytes: The address space to reserve, as for ``create(at:mapSizeBytes:)``.
    /// - Returns: The open ledger.
    /// - Throws: ``HoldfastError``, with `notFound`, `inUse`, `alreadyOpen`, `damaged`, `formatTooNew`,
    ///   `networkFileSystem`, `notPermitted`, `full` or `ioFailed`.
    /// - Complexity: It checks each page of the ledger's B-trees, so the time grows with the receiver's state.
    public static func open(
        at path: String,
        mapSizeBytes: Int = AppliedLedger.mapSizeBytes
    ) async throws(HoldfastError) -> AppliedLedger {
        try await open(at: path, mapSizeBytes: mapSizeBytes, limits: AppliedSet.Limits())
    }

    package static func open(
        at path: String,
        mapSizeBytes: Int,
        limits: AppliedSet.Limits
    ) async throws(HoldfastError) -> AppliedLedger {
        try await openOnQueue(path) { () throws(HoldfastError) in
            try OpenLedger.open(at: path, mapSizeBytes: mapSizeBytes, limits: limits)
        }
    }

    private static func openOnQueue(
        _ path: String,
        _ body: @escaping @Sendable () throws(HoldfastError) -> OpenLedger
    ) async throws(HoldfastError) -> AppliedLedger {
        let queue = DispatchQueue(label: "holdfast.ledger")
        let result = await run(on: queue) {
            Result { () throws(HoldfastError) in AppliedLedger(path, queue, try body()) }
                .mapError { $0.forOpeningLedger(path) }
        }
        return try result.get()
    }

    /// Waits for the calls in progress, closes the ledger and releases the directory.
    ///
    /// Later calls throw `closed`. Closing a closed ledger does nothing. Without this call, the directory is released
    /// soon after the last reference to the ledger is gone.
    public func close() async {
        guard processID == System.processID else { return }
        await Self.run(on: queue) { self.release() }
    }

    deinit { release() }

    private func release() {
        openLedger.withLock { ledger in
            // Close the LMDB environment before unlocking the directory: the lock must outlive every use of the file.
            let directory = ledger?.directory
            let isPoisoned = ledger?.core.poison != nil
            ledger = nil
            if !isPoisoned { directory?.recordCleanShutdown() }
        }
    }

    // MARK: Applying

    /// Applies the new writes, and commits the receiver's state and the writes' identities in one transaction.
    ///
    /// Both are durable on return. When this throws, nothing of the call was stored: apply the same writes again. Pass
    /// the writes in the order in which they arrived, for example those of one batch. Acknowledge the batch only after
    /// this has returned.
    ///
    /// ```swift
    /// try await ledger.apply(writes) { (new, state) throws(HoldfastError) in
    ///     for write in new {
    ///         switch write.kind {
    ///         case .put: try state.set(write.value, for: write.key)
    ///         case .delete: try state.remove(write.key)
    ///         }
    ///     }
    /// }
    /// ```
    ///
    /// - Parameters:
    ///   - writes: At most ``StoreLimits/callEntriesMax`` writes; of repeated ones, only the first counts.
    ///   - epoch: The sender's epoch. If it is below the highest one that the ledger has seen, the call fails. A higher
    ///     one is stored in the same transaction.
    ///   - body: Receives the new writes in order, possibly none, and the state. It blocks all other calls of the
    ///     ledger, so it must not wait. If it throws, nothing is applied.
    /// - Returns: What `body` returns.
    /// - Throws: ``HoldfastError``, with `identityBelowFloor` when it is unknown whether the write at `index` was
    ///   applied; `identityConflict`, `staleEpoch`, `tooLarge`, `damaged`, `full`, `closed`, `poisoned`, `forkedChild`
    ///   or `ioFailed`; `inUse` or `notFound` when the LOCK or the directory was removed or replaced; and the errors of
    ///   `body`.
    /// - Complexity: A few page writes for each origin and each pair that is set, and two syncs; none if nothing
    ///   changes.
    public func apply<Value: Sendable>(
        _ writes: [OutstandingWrite],
        epoch: UInt64? = nil,
        _ body: @escaping @Sendable ([OutstandingWrite], inout LedgerState) throws(HoldfastError) -> Value
    ) async throws(HoldfastError) -> Value {
        try await perform { (core) throws(HoldfastError) in try core.apply(writes, epoch: epoch, body) }
    }

    /// Returns the writes that the ledger has not recorded as applied; changes nothing.
    ///
    /// Use this for an effect outside the ledger, and mark the writes with ``record(_:epoch:)`` afterwards. After a
    /// crash in between, the writes count as new again, so the effect must be idempotent, like writing a file with a
    /// fixed name.
    ///
    /// The effect is also repeated if a second copy of the batch is filtered before `record`. If it is a call to a
    /// service, pass the write's identity as the idempotency key.
    ///
    /// - Parameter writes: At most ``StoreLimits/callEntriesMax`` writes.
    /// - Returns: The new writes in their order; of repeated ones, only the first.
    /// - Throws: ``HoldfastError``, with `identityBelowFloor`, `identityConflict`, `tooLarge`, `damaged`, `closed`,
    ///   `poisoned`, `forkedChild`, `ioFailed`, `inUse` or `notFound`.
    public func filter(_ writes: [OutstandingWrite]) async throws(HoldfastError) -> [OutstandingWrite] {
        try await perform { (core) throws(HoldfastError) in try core.filter(writes) }
    }

    /// Marks writes as applied.
    ///
    /// The change is durable on return. Marking a write again changes nothing.
    ///
    /// - Parameters:
    ///   - writes: At most ``StoreLimits/callEntriesMax`` writes that were applied.
    ///   - epoch: The sender's epoch, as for `apply(_:epoch:_:)`; this check is too late to prevent the effect.
    /// - Returns: How many of them were new.
    /// - Throws: ``HoldfastError``, as `apply(_:epoch:_:)` does.
    @discardableResult
    public func record(_ writes: [OutstandingWrite], epoch: UInt64? = nil) async throws(HoldfastError) -> Int {
        try await apply(writes, epoch: epoch) { (new, _) throws(HoldfastError) in new.count }
    }

    // MARK: Reading and fencing

    /// Reads the receiver's key-value state, including the changes of every call that has returned.
    ///
    /// - Parameter body: Gets the state; it must not wait.
    /// - Returns: What `body` returns.
    /// - Throws: ``HoldfastError``, with `damaged`, `closed`, `poisoned`, `forkedChild`, `inUse` or `ioFailed`; and the
    ///   errors of `body`.
    public func read<Value: Sendable>(
        _ body: @escaping @Sendable (borrowing LedgerState) throws(HoldfastError) -> Value
    ) async throws(HoldfastError) -> Value {
        try await perform { (core) throws(HoldfastError) in try core.read(body) }
    }

    /// The highest epoch that the ledger has stored; 0 before the first.
    public var highestEpoch: UInt64 { cachedStatus.withLock { $0.highestEpoch } }

    /// Throws if the sender's epoch is below the highest that the ledger has seen; otherwise stores it as the highest.
    ///
    /// The highest epoch is durable on return. If the sender's call has writes, pass the epoch to `apply(_:epoch:_:)`
    /// instead: otherwise a sender with a higher epoch can be admitted between this check and the effect.
    ///
    /// - Parameter epoch: The sender's epoch, at least 1.
    /// - Returns: Whether it is higher than all earlier ones.
    /// - Throws: ``HoldfastError``, with `staleEpoch`, whose `count` is the highest; `invalidConfiguration` for 0;
    ///   `full`, `closed`, `poisoned`, `forkedChild`, `ioFailed`, `inUse` or `notFound`.
    /// - Complexity: Two syncs if the epoch is higher than the stored one, and none otherwise.
    @discardableResult
    public func admit(_ epoch: UInt64) async throws(HoldfastError) -> Bool {
        try await perform { (core) throws(HoldfastError) in
            let before = core.epoch.highest
            try core.apply([], epoch: epoch) { (_, _) throws(HoldfastError) in }
            return core.epoch.highest > before
        }
    }

    // MARK: The queue

    /// Runs `body` on the ledger's serial queue, after all earlier calls.
    private func perform<Value: Sendable>(
        _ body: @escaping @Sendable (inout LedgerCore) throws(HoldfastError) -> Value
    ) async throws(HoldfastError) -> Value {
        guard processID == System.processID else {
            throw HoldfastError(
                code: .forkedChild,
                message: "The ledger was opened by process \(processID); this is \(System.processID), a fork of it. "
                    + "Open ledgers after forking, in one process only."
            ).at(path)
        }
        return try await Self.run(on: queue) { self.performOnQueue(body) }.get()
    }

    /// Runs `body` on the dispatch queue `queue`, and returns its result.
    ///
    /// The result is passed through a lock, because the thread sanitizer does not recognise that resuming a
    /// continuation synchronises the two threads.
    private static func run<Value: Sendable>(
        on queue: DispatchQueue,
        _ body: @escaping @Sendable () -> Value
    ) async -> Value {
        let outcome = Lock<Value?>(nil)
        await withCheckedContinuation { waiting in
            queue.async {
                let value = body()
                outcome.withLock { $0 = value }
                waiting.resume()
            }
        }
        guard let value = outcome.withLock({ $0 }) else { preconditionFailure("the queue has run the body") }
        return value
    }

    private func performOnQueue<Value>(
        _ body: (inout LedgerCore) throws(HoldfastError) -> Value
    ) -> Result<Value, HoldfastError> {
        if let poison = cachedStatus.withLock({ $0.poison }) { return .failure(poison) }
        let result = Result { () throws(HoldfastError) in
            try openLedger.withLock { (ledger) throws(HoldfastError) in
                guard var open = ledger.take() else {
                    throw HoldfastError(code: .closed, message: "The ledger has been closed. Reopen it to continue.")
                }
                defer {
                    cachedStatus.withLock { status in
                        status.poison = open.core.poison?.forLedger(path)
                        status.highestEpoch = open.core.epoch.highest
                    }
                    ledger = open
                }
                return try body(&open.core)
            }
        }
        return result.mapError { $0.forLedger(path) }
    }
}
