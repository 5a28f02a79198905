public import Logging
private import Platform
public import RegionFailover
internal import ReplayStore

#if ServiceLifecycleSupport
public import ServiceLifecycle
#endif  // ServiceLifecycleSupport

/// Keeps the lease of one process, and lets it write only while its region leads.
///
/// Run ``run()`` in each process that can accept writes, in all regions, and wrap each write in
/// ``write(waitMilliseconds:_:)``. Its requests are the region's heartbeats too. See `Documentation/Leases.md`.
public final class LeadKeeper: Sendable {
    private struct State: Sendable {
        /// The last answer; nil before the first one.
        var answer: Lease?
        /// The epoch of the lease, and until when a write may begin, by the clock of ``time``.
        var grant: (epoch: UInt64, until: Int64)?
        var writes = 0
        /// Why the last request has failed.
        var failure: String?
        /// How many requests in a row have had no answer in time.
        var timeouts = 0
    }

    /// The region of this process.
    public let region: RegionID
    private let ask: @Sendable (LeaseRequest) async throws -> Lease
    private let isDrained: @Sendable () async throws -> Bool
    private let time: any TimeSource
    private let logger: Logger
    /// Whether a promoted region writes only after it has received the writes of its predecessor.
    private let waitsForBacklog: Bool
    /// Below 2^53, since some decoders of JSON round greater numbers.
    private let process = UInt64.random(in: 1..<1 << 53)
    private let state = Lock(State())
    private let answers = QueueSignal()

    /// Creates a keeper whose controller is in this process.
    ///
    /// - Parameters:
    ///   - controller: The standalone or the replicated controller.
    ///   - region: The region of this process.
    ///   - isDrained: Whether everything that the region has committed is in the queues, such as when its outbox is empty.
    ///     A planned move waits for that. Leave it out if each `write` appends before it returns.
    public convenience init(
        _ controller: some DeploymentController,
        region: RegionID,
        isDrained: @escaping @Sendable () async throws -> Bool = { true }
    ) {
        self.init(region: region, ask: { try await controller.lease($0) }, isDrained: isDrained)
    }

    /// Creates a keeper that reaches its controller by your transport.
    ///
    /// - Parameters:
    ///   - region: The region of this process.
    ///   - time: A clock that also runs while the machine sleeps. The wall clock is not used.
    ///   - logger: Gets a line when requests begin to fail.
    ///   - ask: Gives a request to ``DeploymentController/lease(_:)``, and returns the answer to that very request. It must
    ///     end soon after its task is cancelled.
    ///   - isDrained: Whether everything that the region has committed is in the queues.
    public convenience init(
        region: RegionID,
        time: any TimeSource = SystemTime(),
        logger: Logger = Logger(label: "holdfast"),
        ask: @escaping @Sendable (LeaseRequest) async throws -> Lease,
        isDrained: @escaping @Sendable () async throws -> Bool = { true }
    ) {
        self.init(region: region, time: time, logger: logger, waitsForBacklog: false, ask: ask, isDrained: isDrained)
    }

    init(
        region: RegionID,
        time: any TimeSource,
        logger: Logger,
        waitsForBacklog: Bool,
        ask: @escaping @Sendable (LeaseRequest) async throws -> Lease,
        isDrained: @escaping @Sendable () async throws -> Bool
    ) {
        (self.region, self.time, self.logger, self.ask, self.isDrained) = (region, time, logger, ask, isDrained)
        self.waitsForBacklog = waitsForBacklog
    }

    /// The lead by the last answer; nil before the first one.
    ///
    /// The value can be outdated. Use it to redirect clients; only `write` decides whether this region may write.
    public var lead: Lead? { state.withLock { $0.answer?.lead } }

    /// Runs `body` if this region leads, and no other one can lead for half a lease.
    ///
    /// - Parameters:
    ///   - waitMilliseconds: How long to wait for a lease, unless another region is known to lead.
    ///   - body: Commits to your database, and appends. It gets the epoch, and must commit within half a lease.
    /// - Returns: The result of `body`.
    /// - Throws: ``HoldfastError`` with `notLeader` if `body` has not run; ``HoldfastError/region`` is the acting primary,
    ///   as far as it is known. Otherwise the error of `body`.
    public func write<Value>(waitMilliseconds: Int64 = 0, _ body: (_ epoch: UInt64) async throws -> Value) async throws
        -> Value
    {
        let epoch = if let epoch = begin() { epoch } else { try await begin(within: waitMilliseconds) }
        defer { state.withLock { $0.writes -= 1 } }
        return try await body(epoch)
    }

    /// Counts a write, and returns its epoch; nil unless a lease is in its first half.
    private func begin() -> UInt64? {
        state.withLock { state in
            guard let grant = state.grant, time.elapsedMilliseconds < grant.until else { return nil }
            state.writes += 1
            return grant.epoch
        }
    }

    private func begin(within milliseconds: Int64) async throws -> UInt64 {
        let start = time.elapsedMilliseconds
        while true {
            let version = answers.version(of: region)
            if let epoch = begin() { return epoch }
            let (state, left) = (state.withLock { $0 }, max(0, milliseconds) - (time.elapsedMilliseconds - start))
            let isElsewhere = state.answer.map { $0.lead.region != region && $0.closing == nil } ?? false
            guard left > 0, !isElsewhere, !Task.isCancelled else { throw refusal(state) }
            await answers.wait(for: region, after: version, atMost: min(left, 60_000), by: time)
        }
    }

    private func refusal(_ state: State) -> HoldfastError {
        let reason: String
        if let answer = state.answer, let closing = answer.closing {
            reason =
                "the lead is moving away from '\(answer.lead.region)', as closing \(closing). Try again in a moment"
        } else if let lead = state.answer?.lead, lead.region != region {
            reason = "region '\(lead.region)' leads, in epoch \(lead.epoch). Send the write there"
        } else if waitsForBacklog, let backlog = state.answer?.backlog {
            reason = "it was promoted, and must first apply its queue of \(backlog) writes. See 'holdfast queues STORE'"
        } else {
            reason =
                "it has no lease. \(state.failure ?? "The controller has not answered in time, or run() is not running")"
        }
        let message = "Region '\(region)' wrote nothing: \(reason)."
        return HoldfastError(code: .notLeader, message: message, region: state.answer?.lead.region)
    }

    /// Asks for a lease again and again, until the task is cancelled or its service group shuts down.
    ///
    /// - Throws: ``HoldfastError`` with `unknownRegion`. After any other error it asks again.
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
            let answer = try await renew(LeaseRequest(region: region, process: process, drained: drained), sentAt: sent)
            let confirmed = drained
            // Only the very next request may confirm: after any other answer, this process can have written again.
            drained = nil
            if let answer, answer.asksDrained, state.withLock({ $0.writes == 0 }), (try? await isDrained()) == true {
                drained = answer.closing
                if drained != confirmed { continue }
            }
            try? await time.sleep(milliseconds: againMilliseconds - (time.elapsedMilliseconds - sent))
        }
    }

    private var againMilliseconds: Int64 { min(state.withLock { $0.answer?.againMilliseconds } ?? 100, 600_000) }

    /// Sends one request, and takes its answer; nil if there is none.
    private func renew(_ request: LeaseRequest, sentAt sent: Int64) async throws -> Lease? {
        defer { answers.wake(region) }
        do {
            let answer = try await answer(to: request)
            state.withLock { state in
                (state.answer, state.failure, state.timeouts) = (answer, nil, 0)
                if waitsForBacklog, answer.backlog != nil {
                    state.grant = nil
                } else if answer.validMilliseconds > 0 {
                    state.grant = (answer.lead.epoch, sent + answer.validMilliseconds / 2)
                } else if answer.asksDrained || answer.lead.epoch != state.grant?.epoch {
                    state.grant = nil
                }
            }
            return answer
        } catch let error as HoldfastError where error.code == .unknownRegion {
            throw error
        } catch {
            let isFirst = state.withLock { state in
                defer { state.failure = "The last request has failed: \(error)" }
                return state.failure == nil
            }
            guard isFirst, !Task.isCancelled else { return nil }
            logger.warning(
                "A request for a lease has failed; it is repeated",
                metadata: ["holdfast.region": "\(region)", "holdfast.error": "\(error)"]
            )
            return nil
        }
    }

    /// Sends a request, with a timeout that doubles after each expiry, up to 16 seconds.
    ///
    /// A short timeout gets past a dead connection or replica quickly. But a cancelled request loses its name lookup and
    /// its handshake, so a region that needs longer for those would never get an answer.
    private func answer(to request: LeaseRequest) async throws -> Lease {
        let milliseconds = max(1000 << min(4, state.withLock { $0.timeouts }), 8 * againMilliseconds)
        guard let answer = try await time.run(within: milliseconds, { try await self.ask(request) }) else {
            state.withLock { $0.timeouts += 1 }
            throw RegionUnavailable("no answer in \(milliseconds) ms")
        }
        return answer
    }
}

#if ServiceLifecycleSupport
extension LeadKeeper: Service {}
#endif  // ServiceLifecycleSupport
