public import Logging
private import Platform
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
/// `Documentation/ThreeRegions.md` and `Documentation/WriteAhead.md`.
///
/// ```swift
/// let replicated = ReplicatedDatabase(region, controller: link, connection: query) { write in
///     // Your change, on that connection.
/// }
/// let index = try await replicated.submit(request: id, key: key, value: json)  // In the primary.
/// try await replicated.wait(for: index)  // In any region, before you read your own write.
/// ```
public final class ReplicatedDatabase: Sendable {
    /// Applies a write on the dedicated connection, inside a transaction that Holdfast has begun.
    ///
    /// The result must depend only on the write and on the rows of the database: do not use a clock, random numbers or
    /// sequences. The write's `timestamp` is the same in all regions. The function can run several times for one
    /// request and be rolled back, so it must have no effect outside the database. In the primary, an error refuses the
    /// request. Elsewhere, the write is retried until it succeeds.
    public typealias Change = @Sendable (_ write: OutstandingWrite) async throws -> Void

    /// The statements that create Holdfast's tables; they run automatically if a table is missing.
    public static let schema = WALConnection.schema

    private let connection: WALConnection
    private let writer: WALWriter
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
    public init(
        _ controller: RegionFailoverController,
        sinks: [RegionID: any ReplayTarget],
        connection: @escaping RegionService.Query,
        readmits: Bool = true,
        change: @escaping Change
    ) {
        self.connection = WALConnection(controller.configuration.local, connection, change)
        writer = WALWriter(self.connection, LocalLink(controller), controller.store.options.logger)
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
    public init(
        _ region: RegionID,
        controller: some ControllerLink,
        connection: @escaping RegionService.Query,
        logger: Logger = Logger(label: "holdfast"),
        change: @escaping Change
    ) {
        self.connection = WALConnection(region, connection, change)
        writer = WALWriter(self.connection, controller, logger)
        service = RegionService(region, worker: writer, logger: logger) { request in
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

    /// Applies a client's request in the primary, and replicates it.
    ///
    /// On return, the write is durable in the store and committed in this region's database. The call is idempotent: a
    /// request whose ID has already been applied succeeds without being applied again. Concurrent calls share a
    /// transaction and a round trip to the store.
    ///
    /// - Parameters:
    ///   - request: The idempotency key that the client has chosen: 1 to 255 bytes, unique among all requests.
    ///   - key: The key of the write; at most ``OutstandingWrite/keySizeMax`` bytes.
    ///   - value: All that your function needs to make the change; at most ``OutstandingWrite/valueSizeMax`` bytes.
    ///   - timeoutMilliseconds: How long to wait during a failover, a backlog or an outage of the store.
    /// - Returns: A log index to pass to ``wait(for:timeoutMilliseconds:)``.
    /// - Throws: The error of your function or of a deferred constraint. The request is then rolled back, and an
    ///   earlier call with the same ID that has timed out cannot commit later either. ``HoldfastError`` with `tooLarge`
    ///   for the key or the value, or with `invalidConfiguration` for the ID. After any other ``HoldfastError``, such
    ///   as `notLeader`, `full` or `outcomeUnknown`, the client should repeat the request with the same ID. With
    ///   `notLeader`, ``HoldfastError/region`` is the primary, as far as it is known.
    @discardableResult
    public func submit(
        request: String,
        key: String,
        value: some Sequence<UInt8>,
        timeoutMilliseconds: Int64 = 10_000
    ) async throws -> UInt64 {
        let write = NewWrite.put(Array(key.utf8), Array(value))
        try RequestTable.check(request)
        try OutstandingWrite.checkSizes(key: write.key, value: write.value)
        // Cap the timeout at one day, so that computing a deadline from it cannot overflow.
        let (start, timeout) = (System.elapsedMilliseconds, min(max(0, timeoutMilliseconds), 86_400_000))
        return try await service.write(waitMilliseconds: timeout) { _ in
            let left = timeout - (System.elapsedMilliseconds - start)
            return try await writer.submit(WALRequest(request, write), within: left)
        }
    }

    /// Waits until this region's database has applied the log up to `index`, which `submit` has returned in any region.
    ///
    /// - Throws: ``HoldfastError`` with `replayPending` after the timeout, or `cancelled`; the errors of the
    ///   connection.
    public func wait(for index: UInt64, timeoutMilliseconds: Int64 = 10_000) async throws {
        let applied = try await connection.wait(for: index, atMost: timeoutMilliseconds)
        guard applied >= index else { throw HoldfastError.notReached(index, in: region, applied: applied) }
    }

    /// Handles a message that the store has sent to this region's target: log entries, or a check of the database.
    ///
    /// A message can be up to 32 MiB long. Accept messages only from your own store.
    ///
    /// - Returns: The body of the response, whose status must be 200.
    /// - Throws: The errors of the connection, and ``HoldfastError`` for a malformed message or a write that failed.
    ///   Nothing has changed then. Respond with status 500 and the error's text, which the store shows to operators.
    public func receive(_ message: some Sequence<UInt8>) async throws -> [UInt8] {
        let message = Array(message)
        // `HTTPSink` probes a region with an empty body.
        return message.isEmpty ? [] : try await connection.receive(try WALDelivery(decoding: message)).encoded
    }

    /// Handles a message from the ``ControllerLink`` of another region; see ``RegionService/answer(_:)``.
    public func answer(_ message: some Sequence<UInt8>) async -> [UInt8] { await service.answer(message) }

    /// Runs until the task is cancelled or its service group shuts down: see ``RegionService/run()``.
    public func run() async throws { try await service.run() }
}

#if ServiceLifecycleSupport
extension ReplicatedDatabase: Service {}
#endif  // ServiceLifecycleSupport
