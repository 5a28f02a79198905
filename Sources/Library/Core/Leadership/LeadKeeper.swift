private import HoldfastPlatform
public import Logging
public import RegionFailover
package import ReplayStore
private import Synchronization

#if ServiceLifecycleSupport
public import ServiceLifecycle
#endif  // ServiceLifecycleSupport

/// Renews the lease of one process, and admits its writes only while its region is the primary.
///
/// Call ``run()`` in every process that can accept writes, in all regions, and wrap each write in
/// ``write(waitMilliseconds:_:)``. The lease requests also serve as the region's heartbeats.
///
/// A lease is a time-limited permission to write. The keeper measures it on its own monotonic clock from the moment
/// before it sent the request, so network delay can only shorten the lease, and no clocks need to be synchronised. A
/// write may begin only in the first half of the lease, which leaves it the second half to commit. Before the
/// controller promotes another region, it stops granting leases and waits for the lease duration plus 25 %. The
/// invariant is that two regions never write at the same time, even if the old primary is cut off from the controller.
///
/// The invariant requires that each write commits within half a lease, and that this process's clock runs at most 20 %
/// slower than the controller's. The keeper cannot stop a write that stalls for longer. To guard against that, pass the
/// epoch to your storage as a fencing token. See `Documentation/Failover.md`.
///
/// The closure `isDrained` must cover the writes of all processes in the region, because the controller asks only the
/// processes that it has heard from recently.
///
/// For a transport of your own, both `LeaseRequest` and `Lease` are `Codable`.
public final class LeadKeeper: Sendable {
    private struct State: Sendable {
        /// The controller's latest response to a lease request; nil before the first one.
        var response: Lease?
        /// The epoch of the lease, and the time on the clock of ``time`` until which a write may begin.
        var grant: (epoch: UInt64, until: Int64)?
        var writes = 0
        /// Why the last lease request failed; nil if it succeeded.
        var failure: String?
        /// The reasons for which requests have failed recently, all of which were logged.
        var reasons: Set<String> = []
        /// When the last request failed.
        var failedAt: Int64 = 0
        /// The number of lease requests that have timed out since the controller last responded.
        var timeouts = 0
        /// How long the last successful request took, in milliseconds.
        var roundTrip: Int64 = 0
    }

    /// What a keeper knows about its lease.
    package struct Status: Sendable, Hashable {
        /// Whether a write may begin.
        package var isHeld = false
        package var waitsForBacklog = false
        var lead: Lead?
        var failure: String?

        package init() {}
    }

    /// Bounds the log of an outage whose errors all have different texts.
    private static let reasonsMax = 32
    /// After this long without a failure, the same reasons are logged again.
    private static let reasonMilliseconds: Int64 = 60_000

    /// The region of this process.
    public let region: RegionID
    /// Completes a request and returns whether to send it, or throws the reason why this process must stay silent.
    private let prepare: @Sendable (inout LeaseRequest) throws -> Bool
    private let ask: @Sendable (LeaseRequest) async throws -> Lease
    private let isDrained: @Sendable () async throws -> Bool
    private let time: any TimeSource
    private let logger: Logger
    /// Whether a promoted region writes only after it has received the writes of its predecessor.
    private let waitsForBacklog: Bool
    /// The state of the controller that this keeper was created with; nil if it has a transport.
    private let issuer: LeaseTracker?
    /// The random ID of this process; it is below 2^53, because some JSON decoders round larger integers.
    private let process = UInt64.random(in: 1..<1 << 53)
    private let state = Lock(State())
    private let responses = QueueSignal()

    /// Creates a keeper whose controller is in this process.
    ///
    /// - Parameters:
    ///   - controller: The standalone or the replicated controller.
    ///   - region: The region of this process.
    ///   - waitsForBacklog: Whether a promoted region writes only after it has received the writes of the previous
    ///     primary, which would otherwise overwrite newer ones. Its queue must then be delivered while it is the
    ///     primary.
    ///   - isDrained: Returns whether everything that the region has committed is in the queues, for example because
    ///     its outbox is empty. A switchover waits for this. Omit it if each `write` appends before it returns.
    public convenience init(
        _ controller: some DeploymentController,
        region: RegionID,
        waitsForBacklog: Bool = true,
        isDrained: @escaping @Sendable () async throws -> Bool = { true }
    ) {
        self.init(
            region: region,
            time: SystemTime(),
            logger: Logger(label: "holdfast"),
            waitsForBacklog: waitsForBacklog,
            issuer: (controller as? any LeaseIssuer)?.leases,
            ask: { try await controller.lease($0) },
            isDrained: isDrained
        )
    }

    /// Creates a keeper that reaches its controller through a transport that you provide.
    ///
    /// - Parameters:
    ///   - region: The region of this process.
    ///   - time: A monotonic clock that also runs while the machine is suspended. The wall clock is not used.
    ///   - logger: Receives a warning for each new reason for which requests fail.
    ///   - waitsForBacklog: See ``init(_:region:waitsForBacklog:isDrained:)``.
    ///   - ask: Delivers a request to ``DeploymentController/lease(_:)``, and returns the response to that same
    ///     request, never a cached one. It must return promptly when its task is cancelled.
    ///   - isDrained: Returns whether everything that the region has committed is in the queues.
    public convenience init(
        region: RegionID,
        time: any TimeSource = SystemTime(),
        logger: Logger = Logger(label: "holdfast"),
        waitsForBacklog: Bool = true,
        ask: @escaping @Sendable (LeaseRequest) async throws -> Lease,
        isDrained: @escaping @Sendable () async throws -> Bool = { true }
    ) {
        self.init(
            region: region,
            time: time,
            logger: logger,
            waitsForBacklog: waitsForBacklog,
            issuer: nil,
            ask: ask,
            isDrained: isDrained
        )
    }

    package init(
        region: RegionID,
        time: any TimeSource,
        logger: Logger,
        waitsForBacklog: Bool,
        issuer: LeaseTracker?,
        prepare: @escaping @Sendable (inout LeaseRequest) throws -> Bool = { _ in true },
        ask: @escaping @Sendable (LeaseRequest) async throws -> Lease,
        isDrained: @escaping @Sendable () async throws -> Bool
    ) {
        (self.region, self.time, self.logger, self.ask, self.isDrained) = (region, time, logger, ask, isDrained)
        self.waitsForBacklog = waitsForBacklog
        self.prepare = prepare
        self.issuer = issuer
        issuer?.hasKeeper.store(true, ordering: .relaxed)
    }

    package var status: Status {
        let state = state.withLock { $0 }
        var status = Status()
        status.isHeld = state.grant.map { time.elapsedMilliseconds < $0.until } ?? false
        status.waitsForBacklog = waitsForBacklog && state.response?.backlog != nil
        status.lead = state.response?.lead
        status.failure = state.failure
        return status
    }

    /// The primary and the epoch in the controller's latest response; nil before the first one.
    ///
    /// The value can be outdated. Use it to redirect clients; only `write` decides whether this region may write.
    public var lead: Lead? { state.withLock { $0.response?.lead } }

    /// Runs `body` if this region holds a lease of which at least half the duration remains.
    ///
    /// While `body` runs, an append through the controller that the keeper was created with expects the lease's epoch,
    /// unless it has its own `ifEpoch`. So a write that has stalled through a failover is refused with `staleEpoch`.
    ///
    /// ```swift
    /// let lead = LeadKeeper(controller, region: "us")
    /// let renewing = Task { try await lead.run() }  // Start this once in each process.
    ///
    /// try await lead.write(waitMilliseconds: 5000) { _ in
    ///     try await commit("user:7", "blue")  // Change your own database.
    ///     try await controller.append(key: "user:7", value: "blue", to: "eu")
    /// }
    /// ```
    ///
    /// - Parameters:
    ///   - waitMilliseconds: How long to wait for a lease. The call does not wait if another region is known to be the
    ///     primary and no change of primary is pending.
    ///   - body: Commits to your database and appends to the queues. It receives the epoch, and must commit within half
    ///     the lease duration.
    /// - Returns: The result of `body`.
    /// - Throws: ``HoldfastError`` with `notLeader` if `body` has not run; ``HoldfastError/region`` is the acting
    ///   primary, as far as it is known. Otherwise the error of `body`.
    public func write<Value>(waitMilliseconds: Int64 = 0, _ body: (_ epoch: UInt64) async throws -> Value) async throws
        -> Value
    {
        let epoch = if let epoch = beginWrite() { epoch } else { try await beginWrite(within: waitMilliseconds) }
        defer { endWrite() }
        guard let issuer else { return try await body(epoch) }
        return try await LeasedWrite.run(issuer, epoch: epoch, body)
    }

    /// Begins a write without waiting, and returns its epoch; ``endWrite()`` must follow.
    package func beginWriteNow() throws(HoldfastError) -> UInt64 {
        guard let epoch = beginWrite() else { throw refusal(state.withLock { $0 }) }
        return epoch
    }

    package func endWrite() { state.withLock { $0.writes = max(0, $0.writes - 1) } }

    /// Counts a write as in flight and returns the lease's epoch; nil if there is no lease, or half of it has elapsed.
    private func beginWrite() -> UInt64? {
        state.withLock { state in
            guard let grant = state.grant, time.elapsedMilliseconds < grant.until else { return nil }
            state.writes += 1
            return grant.epoch
        }
    }

    private func beginWrite(within milliseconds: Int64) async throws -> UInt64 {
        let deadline = Deadline(after: milliseconds, on: time)
        while true {
            let version = responses.version(of: region)
            if let epoch = beginWrite() { return epoch }
            let (state, left) = (state.withLock { $0 }, deadline.millisecondsLeft)
            let isElsewhere = state.response.map { $0.lead.region != region && $0.closing == nil } ?? false
            guard left > 0, !isElsewhere, !Task.isCancelled else { throw refusal(state) }
            await responses.wait(for: region, after: version, atMost: min(left, 60_000), by: time)
        }
    }

    private func refusal(_ state: State) -> HoldfastError {
        let reason: String
        if let response = state.response, let closing = response.closing {
            reason =
                "the primary '\(response.lead.region)' is being replaced (closing \(closing)). Try again in a moment"
        } else if let lead = state.response?.lead, lead.region != region {
            reason = "region '\(lead.region)' is the primary in epoch \(lead.epoch). Send the write there"
        } else if waitsForBacklog, let backlog = state.response?.backlog {
            let writes = backlog == 1 ? "1 write" : "\(backlog) writes"
            reason = "it was promoted, and must first apply its queue of \(writes). See 'holdfast queues STORE'"
        } else {
            let known = state.response.map { " (the last known primary is '\($0.lead.region)')" } ?? ""
            let silence =
                state.failure == nil ? ". The controller has not responded in time, or run() is not running" : ""
            reason = "it has no lease\(known)\(silence)"
        }
        let failure = state.failure.map { " The last lease request failed: \($0)" + ($0.hasSuffix(".") ? "" : ".") }
        let message = "Region '\(region)' wrote nothing: \(reason).\(failure ?? "")"
        return HoldfastError(code: .notLeader, message: message, region: state.response?.lead.region)
    }

    /// Renews the lease until the task is cancelled or its service group shuts down.
    ///
    /// The keeper renews the lease eight times per lease duration, or four times per `suspectAfterMilliseconds` if that
    /// is more often. It repeats an unanswered renewal early enough that a single lost request stops no write. Other
    /// requests time out after one second or eight renewal intervals, whichever is longer. The one-second timeout grows
    /// to at most 16 seconds if requests keep timing out, so that slow DNS lookups or TLS handshakes get through.
    ///
    /// - Throws: ``HoldfastError`` with `unknownRegion`. A request that fails with any other error is retried.
    public func run() async throws {
        #if ServiceLifecycleSupport
        try await cancelWhenGracefulShutdown { try await self.renewUntilCancelled() }
        #else
        try await renewUntilCancelled()
        #endif  // ServiceLifecycleSupport
    }

    private func renewUntilCancelled() async throws {
        var drained: UInt64?
        while !Task.isCancelled {
            let sent = time.elapsedMilliseconds
            let request = LeaseRequest(
                region: region,
                process: process,
                drained: drained,
                waitsForBacklog: waitsForBacklog,
                epochSeen: lead?.epoch
            )
            let response = try await renew(request, sentAt: sent)
            let confirmed = drained
            // `drained` confirms to a pending switchover that this process has stopped writing. It is valid only for
            // the very next request: any later response may have granted a new lease, under which this process may have
            // written again.
            drained = nil
            if let response, response.asksDrained, state.withLock({ $0.writes == 0 }), (try? await isDrained()) == true
            {
                drained = response.closing
                if drained != confirmed { continue }
            }
            try? await time.sleep(milliseconds: againMilliseconds - (time.elapsedMilliseconds - sent))
        }
    }

    private var againMilliseconds: Int64 { min(state.withLock { $0.response?.againMilliseconds } ?? 100, 600_000) }

    /// Sends one request and updates the lease from the response; returns nil if the request fails.
    private func renew(_ request: LeaseRequest, sentAt sent: Int64) async throws -> Lease? {
        defer { responses.wake(region) }
        do {
            var request = request
            guard try prepare(&request) else { return nil }
            let (response, sent) = try await requestLease(with: request, at: sent)
            if let seen = request.epochSeen, response.lead.epoch < seen {
                throw RegionUnavailable(
                    own:
                        "The controller is in epoch \(response.lead.epoch), but was in epoch \(seen) before, so it has "
                        + "lost data. Restore it with 'holdfast restore'"
                )
            }
            state.withLock { state in
                (state.response, state.failure, state.timeouts) = (response, nil, 0)
                state.roundTrip = time.elapsedMilliseconds - sent
                if sent - state.failedAt >= Self.reasonMilliseconds { state.reasons = [] }
                if waitsForBacklog, response.backlog != nil {
                    state.grant = nil
                } else if response.validMilliseconds > 0 {
                    state.grant = (response.lead.epoch, sent + response.validMilliseconds / 2)
                } else if response.asksDrained || response.lead.epoch != state.grant?.epoch {
                    state.grant = nil
                }
            }
            return response
        } catch let error as HoldfastError where error.code == .unknownRegion {
            throw error
        } catch {
            // The durations in a message, and a gateway's request IDs, differ between failures with the same reason.
            let reason = (error as? RegionUnavailable)?.status.map { "\($0)" } ?? "\(error)".filter { !$0.isNumber }
            let isNew = state.withLock { state in
                (state.failure, state.failedAt) = ("\(error)", sent)
                return state.reasons.count < Self.reasonsMax && state.reasons.insert(reason).inserted
            }
            guard isNew, !Task.isCancelled else { return nil }
            logger.warning(
                "A lease request failed; retrying",
                metadata: ["holdfast.region": "\(region)", "holdfast.error": "\(error)"]
            )
            return nil
        }
    }

    /// Sends a lease request, and returns the response with the time at which its request was sent.
    ///
    /// A renewal first gets half of the time for which writes may still begin, which leaves the other half for a second
    /// attempt. Any other attempt has a timeout that doubles after each expiry, up to 16 seconds. A short timeout
    /// recovers quickly from a dead connection or replica. But a cancelled request must repeat its name lookup and its
    /// handshake, so with a fixed timeout a region that needs longer for those would never get a response. That timeout
    /// is at least eight renewal intervals, even if that exceeds 16 seconds.
    private func requestLease(with request: LeaseRequest, at start: Int64) async throws -> (Lease, sent: Int64) {
        var sent = start
        let (until, roundTrip) = state.withLock { ($0.grant?.until ?? start, $0.roundTrip) }
        if case let half = (until - start) / 2, half > 2 * roundTrip, half >= againMilliseconds {
            if let response = try await time.run(within: half, { try await self.ask(request) }) {
                return (response, sent)
            }
            sent = time.elapsedMilliseconds
        }
        let milliseconds = max(1000 << min(4, state.withLock { $0.timeouts }), 8 * againMilliseconds)
        guard let response = try await time.run(within: milliseconds, { try await self.ask(request) }) else {
            state.withLock { $0.timeouts += 1 }
            throw RegionUnavailable("no response within \(milliseconds) ms")
        }
        return (response, sent)
    }
}

#if ServiceLifecycleSupport
extension LeadKeeper: Service {}
#endif  // ServiceLifecycleSupport
