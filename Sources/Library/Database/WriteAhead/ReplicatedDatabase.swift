private import HoldfastPlatform
public import Logging
public import RegionFailover
public import ReplayFormat
internal import ReplayStore

#if ServiceLifecycleSupport
public import ServiceLifecycle
#endif  // ServiceLifecycleSupport

/// Replicates writes to the SQLite or PostgreSQL databases of all regions, and keeps them identical across failovers.
///
/// You supply a deterministic function that applies a write, and a dedicated connection for it. Each write is appended
/// to a write-ahead log in the store before its transaction commits in the primary, and every other region applies the
/// same writes in the same order. A confirmed write is therefore never lost or undone by a failover. See
/// `Documentation/Databases.md`.
///
/// ```swift
/// let backend = ReplicatedDatabase.Backend(connection: query) { write in
///     try await edit(write.value)  // Your change, on that connection; it returns a result, or nil.
/// }
/// let replicated = ReplicatedDatabase(region, controller: link, backend: backend)
/// let running = Task { try await replicated.run() }
/// let confirmation = try await replicated.execute(request: id, key: key, value: json)  // In the primary.
/// try await replicated.wait(for: confirmation.index)  // In any region, before you read your own write.
/// ```
public final class ReplicatedDatabase: Sendable {
    /// Applies a write on the dedicated connection, inside a transaction that Holdfast has begun.
    ///
    /// The result must depend only on the write and on the rows of the database: do not use a clock, random numbers or
    /// sequences. The write's `timestamp` is the same in all regions. The function can run several times for one
    /// request and be rolled back, so it must have no effect outside the database. In the primary, an error refuses the
    /// request, unless it is transient. Elsewhere, the write is retried until it succeeds.
    public typealias Change = @Sendable (_ write: OutstandingWrite) async throws -> Void

    /// The outcome of a request that has taken effect.
    public struct Confirmation: Sendable, Hashable {
        /// A log index to pass to ``ReplicatedDatabase/wait(for:timeoutMilliseconds:)``.
        ///
        /// Do not use it to identify a write. A retry of a request that has already taken effect returns the index that
        /// the log has reached by then, which can be higher than the one that the first call returned.
        public let index: UInt64
        /// What your function returned; nil too if this region applied the write with a function without results.
        public let result: [UInt8]?
        /// Whether the request had taken effect before this call; concurrent calls with one ID can all get false.
        public let isRepeated: Bool
    }

    /// The statements that create Holdfast's tables; they run automatically if a table is missing.
    public static let schema = WALConnection.schema

    /// How long a secondary waits for its connection to look up a request, before it refers the client to the primary.
    private static let lookupMilliseconds: Int64 = 1000

    let connection: WALConnection
    let writer: WALWriter
    private let service: RegionService

    /// Creates the replicated database of the region that hosts the store, which is `local` in its configuration.
    ///
    /// - Parameters:
    ///   - controller: The controller; ``run()`` closes it.
    ///   - sinks: The target of every region of the deployment, including this one.
    ///   - connection: Runs a statement, and returns the first column of its rows as text. It must always use the same
    ///     connection, which nothing but `change` shares, because Holdfast sends BEGIN and COMMIT through it.
    ///   - readmits: Whether to readmit a demoted region automatically once it responds again and has caught up.
    ///   - change: Applies a write.
    public convenience init(
        _ controller: RegionFailoverController,
        sinks: [RegionID: any ReplayTarget],
        connection: @escaping RegionService.Query,
        readmits: Bool = true,
        change: @escaping Change
    ) {
        self.init(controller, sinks: sinks, backend: Backend(connection, withoutResults: change), readmits: readmits)
    }

    /// Creates the database of the region that hosts the store, with the results and settings of a ``Backend``.
    public init(
        _ controller: RegionFailoverController,
        sinks: [RegionID: any ReplayTarget],
        backend: Backend,
        readmits: Bool = true
    ) {
        self.connection = WALConnection(controller.configuration.local, backend, time: LocalQueues(controller).source)
        writer = WALWriter(self.connection, LocalLink(controller), LocalQueues(controller).logger)
        service = RegionService(controller, sinks: sinks, worker: writer, readmits: readmits)
    }

    /// Creates the database of a region whose controller is in another process, or on replicas.
    ///
    /// - Parameters:
    ///   - region: The region of this process. If the deployment does not have it yet, ``run()`` waits until it does.
    ///   - controller: The transport to the controller, such as an `HTTPLink`.
    ///   - connection: Runs a statement on the dedicated connection, as in the other initialiser.
    ///   - logger: Receives a message when the controller or the database fails.
    ///   - change: Applies a write.
    public convenience init(
        _ region: RegionID,
        controller: some ControllerLink,
        connection: @escaping RegionService.Query,
        logger: Logger = Logger(label: "holdfast"),
        change: @escaping Change
    ) {
        self.init(region, controller: controller, backend: Backend(connection, withoutResults: change), logger: logger)
    }

    /// Creates the database of a region whose controller is elsewhere, with the results and settings of a ``Backend``.
    ///
    /// `time` is the clock for its lease, its timeouts and the timestamps of its writes.
    public init(
        _ region: RegionID,
        controller: some ControllerLink,
        backend: Backend,
        logger: Logger = Logger(label: "holdfast"),
        time: any TimeSource = SystemTime()
    ) {
        self.connection = WALConnection(region, backend, time: time)
        writer = WALWriter(self.connection, controller, logger)
        service = RegionService(region, worker: writer, logger: logger, time: time) { request in
            do {
                return try await controller.lease(request)
            } catch let error as HoldfastError where error.code == .unknownRegion {
                // A new region can be deployed before the store's configuration lists it. Report that as a transient
                // error, so that the service keeps retrying instead of ending.
                throw RegionUnavailable(error.message)
            }
        }
    }

    /// The region of this process.
    public var region: RegionID { service.region }

    /// The primary according to the controller's last response; nil before the first one.
    ///
    /// The value can be outdated. Use it to redirect clients.
    public var lead: Lead? { service.lead }

    /// Why this region's database cannot commit; nil while it can.
    ///
    /// Meanwhile the process sends no heartbeats, so its region is not promoted, and is replaced if it is the primary.
    public var databaseFailure: String? { connection.health.failure }

    /// Applies a client's request in the primary, and replicates it.
    ///
    /// On return, the write is durable in the store and committed in this region's database. The call is idempotent: a
    /// request whose ID has already been applied succeeds without being applied again. Concurrent calls share a
    /// transaction and a round trip to the store.
    ///
    /// - Parameters:
    ///   - request: The idempotency key that the client has chosen: 1 to 255 bytes, unique among all requests.
    ///   - key: The key of the write, which a retry must repeat; at most ``OutstandingWrite/keySizeMax`` bytes.
    ///   - value: All that your function needs to make the change; at most ``OutstandingWrite/valueSizeMax`` bytes.
    ///   - timeoutMilliseconds: How long to wait during a failover, a backlog, an outage of the store, or transient
    ///     errors of the database.
    /// - Returns: A log index to pass to ``wait(for:timeoutMilliseconds:)``.
    /// - Throws: The error of your function or of a deferred constraint. The request is then rolled back, and an
    ///   earlier call with the same ID that has timed out cannot commit later either. ``HoldfastError`` with `tooLarge`
    ///   for the key or the value, or with `invalidConfiguration` for an ID that is invalid or belongs to another key,
    ///   and for a write that has drawn from a PostgreSQL sequence. After any other ``HoldfastError``, such
    ///   as `notLeader`, `full` or `outcomeUnknown`, the client should repeat the request with the same ID. With
    ///   `notLeader`, ``HoldfastError/region`` is the primary, as far as it is known.
    @discardableResult
    public func submit(
        request: String,
        key: String,
        value: some Sequence<UInt8>,
        timeoutMilliseconds: Int64 = 10_000
    ) async throws -> UInt64 {
        try await commit(
            request: request,
            .put(Array(key.utf8), Array(value)),
            timeoutMilliseconds: timeoutMilliseconds
        ).index
    }

    /// Submits a request like ``submit(request:key:value:timeoutMilliseconds:)``, and returns its result too.
    ///
    /// A repeated request gets the same result, from the primary or from any other region that has applied it.
    @discardableResult
    public func execute(
        request: String,
        key: String,
        value: some Sequence<UInt8>,
        timeoutMilliseconds: Int64 = 10_000
    ) async throws -> Confirmation {
        let write = NewWrite.put(Array(key.utf8), Array(value))
        do {
            return try await commit(request: request, write, timeoutMilliseconds: timeoutMilliseconds)
        } catch let error as HoldfastError where error.code == .notLeader {
            // A database commits only what is in the log, so a request that it knows is durable.
            let lookup = try? await connection.time.run(within: Self.lookupMilliseconds) { [connection] in
                try await connection.confirmation(of: WALRequest(request, write, time: connection.time))
            }
            guard case let confirmation?? = lookup else { throw error }
            return confirmation
        }
    }

    private func commit(request: String, _ write: NewWrite, timeoutMilliseconds: Int64) async throws -> Confirmation {
        try RequestTable.check(request)
        try OutstandingWrite.checkSizes(key: write.key, value: write.value)
        // Cap the timeout at one day, so that computing a deadline from it cannot overflow.
        let timeout = min(max(0, timeoutMilliseconds), 86_400_000)
        let deadline = Deadline(after: timeout, on: connection.time)
        return try await service.write(waitMilliseconds: timeout) { _ in
            let left = deadline.millisecondsLeft
            return try await writer.submit(WALRequest(request, write, time: connection.time), within: left)
        }
    }

    /// Waits until this region's database has applied the log up to `index`, which `submit` has returned in any region.
    ///
    /// - Throws: ``HoldfastError`` with `replayPending` after the timeout, or `cancelled`; the errors of the
    ///   connection.
    public func wait(for index: UInt64, timeoutMilliseconds: Int64 = 10_000) async throws {
        let applied = try await connection.wait(for: index, atMost: timeoutMilliseconds)
        guard applied >= index else { throw HoldfastError.indexNotReached(index, in: region, applied: applied) }
    }

    /// Handles a message that the store has sent to this region's target: log entries, or a check of the database.
    ///
    /// A message can be up to 32 MiB long. Once the entries are being applied, cancelling the task has no effect. For
    /// HTTP, use ``respond(to:from:)``, which also chooses the status.
    ///
    /// - Returns: The body of the response, whose status must be 200.
    /// - Throws: The errors of the connection, and ``HoldfastError`` for a refused caller, a malformed message
    ///   or a write that failed.
    ///   That write has had no effect. Respond with status 500 and the error's text, which operators see.
    public func receive(_ message: some Sequence<UInt8>, from caller: Caller) async throws -> [UInt8] {
        if let refusal = caller.refusal { throw HoldfastError(code: .notPermitted, message: refusal) }
        let message = Array(message)
        // `HTTPSink` probes a region with an empty body.
        guard !message.isEmpty else { return [] }
        var response = try await connection.receive(try WALDelivery(decoding: message))
        response.blockedMilliseconds = writer.blockedMilliseconds
        return response.encoded
    }

    /// Handles a message from the ``ControllerLink`` of another region.
    package func answer(_ message: some Sequence<UInt8>) async -> [UInt8] { await service.answer(message) }

    /// Runs until the task is cancelled or its service group shuts down: see ``RegionService/run()``.
    public func run() async throws { try await service.run() }
}

#if ServiceLifecycleSupport
extension ReplicatedDatabase: Service {}
#endif  // ServiceLifecycleSupport
