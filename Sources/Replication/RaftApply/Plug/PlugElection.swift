internal import HoldfastCore
internal import HoldfastPlatform

/// Decides which member of a plug leads: the one that the engine names, or else the winner of the ``LeaderClaims``.
final class PlugElection: Sendable {
    private struct State: Sendable {
        var claims: LeaderClaims
        /// Asks the engine whether this member is its leader; nil if the engine names none.
        var isEngineLeader: (@Sendable () -> Bool)?
        var isDoingLeaderWork = false
        /// When the engine last delivered an entry of this process, which shows that it can write and read the log.
        var confirmedAt: Int64?
    }

    /// The number of maintenance rounds for which a claim is valid; the leader renews it in every round.
    private static let claimRounds: Int64 = 5

    private let round: Int64
    private let source: any TimeSource
    private let process = UInt64.random(in: 1...(.max))
    private let state: Lock<State>

    init(roundMilliseconds: Int64, _ source: any TimeSource) {
        (round, self.source) = (roundMilliseconds, source)
        state = Lock(State(claims: LeaderClaims(at: source.elapsedMilliseconds)))
    }

    func followEngine(_ isLeading: (@Sendable () -> Bool)?) { state.withLock { $0.isEngineLeader = isLeading } }

    func recordOwnEntry() { state.withLock { $0.confirmedAt = source.elapsedMilliseconds } }

    var hasSeenOwnEntry: Bool { state.withLock { $0.confirmedAt != nil } }

    /// Records a claim from the log; see ``LeaderClaims/add(of:at:after:term:now:)``.
    func recordClaim(of process: UInt64, at index: UInt64, after previous: UInt64?, term: UInt64?) {
        let now = source.elapsedMilliseconds
        state.withLock { $0.claims.add(of: process, at: index, after: previous, term: term, now: now) }
    }

    func recordOtherLeader(at index: UInt64) {
        state.withLock { $0.claims.recordOtherLeader(at: index, now: source.elapsedMilliseconds) }
    }

    private var isEngineLeader: Bool { state.withLock { $0.isEngineLeader }?() ?? false }

    /// Whether this member does the leader's work because the engine names it; its reports then serve as its claims.
    var leadsForEngine: Bool { isEngineLeader && state.withLock { $0.isDoingLeaderWork } }

    /// Whether this member believes that it is the leader.
    var holdsLeadership: Bool {
        if isEngineLeader { return state.withLock { $0.confirmedAt }.map(isClaimValid) ?? false }
        let claims = state.withLock { $0.claims }
        return claims.process == process && isClaimValid(seenAt: claims.seenAt)
    }

    private func isClaimValid(seenAt time: Int64) -> Bool {
        let hasNamedLeader = state.withLock { $0.isEngineLeader != nil }
        // Short rounds must not take the work away from the engine's leader whenever it is busy for a moment.
        return source.elapsedMilliseconds - time <= Self.claimRounds * max(round, hasNamedLeader ? 1000 : 0)
    }

    /// Waits for the leadership, and runs `body` until it returns or the leadership ends.
    func lead(
        proposing propose: @escaping @Sendable (Note) async -> Void,
        _ body: @escaping @Sendable () async throws -> Void
    ) async throws {
        while !holdsLeadership {
            let claims = state.withLock { $0.claims }
            if !isClaimValid(seenAt: claims.seenAt), !isEngineLeader {
                await propose(.lead(process, after: claims.index, term: nil))
            }
            try await source.sleep(milliseconds: Int64.random(in: round / 8...round / 4))
        }
        state.withLock { $0.isDoingLeaderWork = true }
        defer { state.withLock { $0.isDoingLeaderWork = false } }
        try await withThrowingTaskGroup(of: Void.self) { group in
            group.addTask { try await body() }
            group.addTask { [self] in
                // A substitute may be leading. Make it stop now, or each would keep expiring the other's session.
                if isEngineLeader { await propose(.lead(LeaderClaims.otherProcess, after: nil, term: nil)) }
                while holdsLeadership {
                    try await source.coarse.sleep(milliseconds: round / 2)
                    let claims = state.withLock { $0.claims }
                    guard claims.process == process, !isEngineLeader else { continue }
                    await propose(.lead(process, after: claims.index, term: claims.term))
                }
            }
            try await group.next()
            group.cancelAll()
        }
    }
}
