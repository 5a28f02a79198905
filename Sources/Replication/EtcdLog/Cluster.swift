#if Etcd
internal import GRPCNIOTransportHTTP2Posix
internal import HoldfastEtcdProtocol
internal import HoldfastPlatform
internal import NIOPosix
internal import ReplayStore
internal import SwiftProtobuf

/// A client for an etcd cluster, with retries and failover between its members.
///
/// All requests go to one member until a request to it fails, or another member proves to be much faster.
final class Cluster: Sendable {
    private struct State {
        var members: Members
        var revisionSeen: Int64 = 0
        var id: UInt64?
        var isClosed = false
        var outage: Outage?
    }

    /// The minimum and the maximum backoff between two rounds of attempts through all members.
    static let pauses = (first: Duration.milliseconds(50), last: Duration.milliseconds(400))

    let configuration: EtcdConfiguration
    /// The connections to the configured endpoints.
    let configured: [Connection]
    let logging: EtcdLogging
    let tokens: Tokens?
    private let slots: AsyncSemaphore
    private let connect: @Sendable (Endpoint) -> Connection
    private let state: Lock<State>

    init(_ configuration: EtcdConfiguration, _ logging: EtcdLogging) throws(HoldfastError) {
        try configuration.check()
        let loop = MultiThreadedEventLoopGroup.currentEventLoop ?? MultiThreadedEventLoopGroup.singleton.next()
        let tls = configuration.tls
        let connect = { @Sendable (endpoint: Endpoint) in
            Connection(endpoint, tls: tls, on: loop)
        }
        var configured: [Connection] = []
        for (number, text) in zip(1..., configuration.endpoints) {
            configured.append(connect(try Endpoint(text, number: number, isEncrypted: configuration.tls != nil)))
        }
        self.configuration = configuration
        self.connect = connect
        self.configured = configured
        self.logging = logging
        slots = AsyncSemaphore(configuration.requestsMax)
        tokens = configuration.credentials.map { Tokens($0) }
        state = Lock(State(members: Members(configured)))
    }

    /// The member that receives the requests.
    var current: Connection { state.withLock { $0.members.current } }
    /// Whether ``close()`` was called.
    var isClosed: Bool { state.withLock { $0.isClosed } }
    /// The current wait for a response from etcd; nil if no request has been sent since etcd last served one.
    ///
    /// It begins when a request is sent, not when one fails, so that a request that hangs counts too.
    var outage: Outage? { state.withLock { $0.outage } }
    /// The highest etcd revision that any response has reported so far.
    var revisionSeen: Int64 { state.withLock { $0.revisionSeen } }
    /// The ID of the etcd cluster that has the log; nil while that is not known.
    var id: UInt64? {
        get { state.withLock { $0.id } }
        set { state.withLock { $0.id = newValue } }
    }

    /// Records the revision of a response, and refreshes the member list if that is due.
    func recordResponse(_ header: WireResponseHeader) {
        let isDue = state.withLock { state in
            state.revisionSeen = max(state.revisionSeen, header.revision)
            return !state.isClosed && state.members.claimRefresh()
        }
        if isDue { Task.onPreferredExecutor { [self] in await refreshMembers(of: id ?? header.clusterID) } }
    }

    /// Switches from `connection` to another member, unless another task has already done so.
    func failOver(from connection: Connection, _ reason: CallFailure) {
        let next = state.withLock {
            $0.members.failOver(from: connection, isUnreachable: reason.reason == .unreachable)
        }
        guard let next else { return }
        logging.memberChanged(from: connection.endpoint, to: next.endpoint, reason.message)
    }

    /// Switches to a better member, if `connection` is the one in use.
    func switchMember(from connection: Connection, to next: Connection, _ reason: CallFailure = .slow) {
        guard next !== connection, state.withLock({ $0.members.switchMember(from: connection, to: next) }) else {
            return
        }
        logging.memberChanged(from: connection.endpoint, to: next.endpoint, reason.message)
    }

    /// Tries a request on each member in turn until it succeeds, fails permanently or times out.
    ///
    /// The request may be executed more than once, and an earlier attempt may be executed after a later one.
    ///
    /// - Parameters:
    ///   - timeout: The limit for all attempts together; nil for the configured `callTimeout`.
    ///   - isUrgent: Whether to bypass the limit on concurrent requests. Lease requests need this, because the lease
    ///     could expire while they wait.
    ///   - body: One attempt, which throws ``CallFailure``.
    /// - Returns: The result of `body`.
    /// - Throws: ``RequestFailure``.
    func withFailover<Reply>(
        for timeout: Duration? = nil,
        isUrgent: Bool = false,
        _ body: (Connection, Call) async throws -> Reply
    ) async throws(RequestFailure) -> Reply {
        do {
            if isUrgent { return try await sendWithRetries(timeout ?? configuration.callTimeout, body) }
            return try await slots.with { try await sendWithRetries(timeout ?? configuration.callTimeout, body) }
        } catch let error as RequestFailure {
            throw error
        } catch {
            // The task was cancelled while it waited for the number of concurrent requests to fall below the limit.
            let failure = CallFailure(effect: .unsent, reason: .cancelled, isRetryable: false, message: "\(error)")
            throw RequestFailure(last: failure, mayHaveLandedBefore: false)
        }
    }

    private func sendWithRetries<Reply>(
        _ timeout: Duration,
        _ body: (Connection, Call) async throws -> Reply
    ) async throws -> Reply {
        let deadline = ContinuousClock.now + timeout
        var mayHaveLanded = false
        var explained: CallFailure?
        var tries = 0
        var pause = Self.pauses.first
        while true {
            let connection = state.withLock { state in
                state.outage = state.outage ?? Outage()
                return state.members.current
            }
            let remaining = max(deadline - .now, .milliseconds(1))
            var failure: CallFailure
            do {
                let reply = try await attempt(connection, min(configuration.attemptTimeout, remaining)) {
                    var call = $1
                    call.mayHaveLandedBefore = mayHaveLanded
                    return try await body($0, call)
                }
                state.withLock { $0.outage = nil }
                return reply
            } catch let error as CallFailure {
                failure = error
            } catch {
                failure = CallFailure(error, wasSent: true, to: connection.endpoint)
            }
            state.withLock { if failure.isServed { $0.outage = nil } else { $0.outage?.recordFailure(failure) } }
            if failure.remedy != nil, explained?.reason != .foreign { explained = failure }
            // Stop shortly before the deadline: another attempt would only time out, and hide the real error.
            let isOver = !failure.isRetryable || isClosed || Task.isCancelled || .now + pause >= deadline
            if isOver {
                // Another cluster may refuse this user for good, so the next request must not stay with that member.
                if failure.effect == .unsent, !Task.isCancelled, isUnverified(connection) {
                    failOver(from: connection, failure)
                }
                // A timeout or a lost connection does not show the cause, so report the diagnosis of an earlier attempt
                // instead. An endpoint of another cluster also matters more than one that is down.
                if let explained, failure.isUnexplained || explained.reason == .foreign && failure.isRetryable {
                    failure = failure.explained(by: explained)
                }
                throw RequestFailure(last: failure, mayHaveLandedBefore: mayHaveLanded)
            }
            mayHaveLanded = mayHaveLanded || failure.effect == .unknown
            tries += 1
            failOver(from: connection, failure)
            if tries % configured.count == 0 {
                // If the task is cancelled, the sleep ends early, and the loop ends after the next attempt.
                try? await Task.sleep(for: pause * Double.random(in: 0.5...1))
                pause = min(pause * 2, Self.pauses.last)
            }
        }
    }

    /// Makes one attempt on one member, and repeats it once if the authentication token was stale.
    func attempt<Reply>(
        _ connection: Connection,
        _ timeout: Duration?,
        needsLeader: Bool = false,
        _ body: (Connection, Call) async throws -> Reply
    ) async throws -> Reply {
        var renewals = 1
        while true {
            let token = try await tokens?.token(connection, timeout ?? configuration.attemptTimeout)
            do {
                let call = Call(timeout: timeout, token: token, needsLeader: needsLeader)
                try await verifyMembership(of: connection, call)
                let reply = try await body(connection, call)
                try checkMembership(of: connection)
                return reply
            } catch let error as CallFailure where error.reason == .badToken {
                // Without credentials, no token can be obtained, so a retry would be rejected too.
                guard let tokens else { throw error.final }
                if let token { await tokens.invalidate(token) }
                guard renewals > 0, error.isRetryable else { throw error }
                renewals -= 1
            }
        }
    }

    /// Reads the member list from etcd, and connects to the members that are not among the configured endpoints.
    ///
    /// An advertised address such as `localhost` can lead to a different cluster from here. A new member is therefore
    /// used only after it has responded with this cluster's ID.
    private func refreshMembers(of clusterID: UInt64) async {
        let timeout = configuration.attemptTimeout
        func list(_ connection: Connection) async throws -> WireMemberListResponse {
            try await attempt(connection, timeout) { try await $0.call(.listMembers, WireMemberListRequest(), $1) }
        }
        guard let reply = try? await list(current), reply.header.clusterID == clusterID else { return }
        let endpoints = Set(
            reply.members.filter { !$0.isLearner }.flatMap(\.clientUrls).compactMap {
                try? Endpoint($0, isEncrypted: configuration.tls != nil)
            }
        )
        let change = state.withLock { $0.members.updateEndpoints(to: endpoints) }
        for connection in change.removed { await connection.close() }
        for endpoint in change.missing {
            let connection = connect(endpoint)
            let isMember = (try? await list(connection))?.header.clusterID == clusterID
            let isUsed = state.withLock { state in
                guard isMember, !state.isClosed else { return false }
                state.members.add(connection)
                return true
            }
            if !isUsed { await connection.close() }
        }
    }

    /// Closes every connection.
    func close() async {
        let connections = state.withLock { state in
            state.isClosed = true
            return state.members.all
        }
        for connection in connections { await connection.close() }
    }
}

/// The error of a request that did not succeed on any member.
struct RequestFailure: Error {
    /// The failure of the last attempt.
    let last: CallFailure
    /// Whether an attempt before the last one may have been executed, or may still be.
    let mayHaveLandedBefore: Bool

    /// Whether any attempt may have been executed.
    var mayHaveLanded: Bool { mayHaveLandedBefore || last.effect == .unknown }

    /// The error to throw if the failed request was a read, which is always `logUnavailable`.
    var ofRead: HoldfastError { last.unavailable }

    /// The error to throw for a failed write: `outcomeUnknown` if it may have been executed, otherwise
    /// `logUnavailable`.
    var ofWrite: HoldfastError {
        guard mayHaveLanded else { return last.unavailable }
        return HoldfastError(code: .outcomeUnknown, message: "The change may have been made: \(last.advice)")
    }
}
#endif
