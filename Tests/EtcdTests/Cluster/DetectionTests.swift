#if Etcd
import TestSupport
import HoldfastTesting
import Platform
import Testing

@Suite("Automatic failover, on a real etcd", .serialized, .exclusive, .integration(needs: "etcd")) struct DetectionTests
{
    private static let firstSeed = Rounds.seed(1)
    /// The number of rounds of each kind; 0 for a few short ones.
    private static let rounds = Rounds.count(0, variable: "HOLDFAST_DETECTION_ROUNDS")
    private static let limit = Rounds.count(rounds > 0 ? 15_000 : 4000, variable: "HOLDFAST_DETECTION_LIMIT")
    /// Rounds mostly wait, so two cores are enough for many clusters.
    private static let clusters = Rounds.count(rounds > 0 ? 8 : 3, variable: "HOLDFAST_DETECTION_CLUSTERS")

    private static func count(_ kind: DetectionRounds.Kind) -> Int {
        // One silence for each of the four routes of heartbeats.
        rounds > 0 ? rounds : kind == .silence ? 4 : 2
    }

    @Test("automatic failover replaces a silent primary in time, and no region when etcd or a member pauses")
    func failover() async throws {
        let plan = Plan(Self.count, seed: Self.firstSeed)
        try await withThrowingTaskGroup { group in
            for _ in 0..<Self.clusters {
                let rounds = try await DetectionRounds(limit: Self.limit)
                group.addTask {
                    var rounds = rounds
                    try await rounds.run(plan.next, plan.add)
                }
            }
            try await group.waitForAll()
        }
        for kind in DetectionRounds.Kind.allCases {
            let results = plan.results.filter { $0.kind == kind }
            let right = results.count { $0.isRight }
            let heldUp = results.count { $0.wasHeldUp }
            print("\(kind): \(right) of \(Self.count(kind)) right, \(heldUp) held up by this machine")
            #expect(right == Self.count(kind), "\(kind)")
        }
        let ratios = plan.results.compactMap(\.ratio).sorted().map { ($0 * 1000).rounded() / 1000 }
        print("silent primaries were replaced after \(ratios) times the limit")
    }
}

/// The remaining rounds, in an order that the seed decides, and the results of the others.
private final class Plan: Sendable {
    private struct State {
        var rounds: [DetectionRounds.Round] = []
        var results: [DetectionRounds.Result] = []
    }

    private let state: Lock<State>

    init(_ count: (DetectionRounds.Kind) -> Int, seed: UInt64) {
        var random = SplitMix64(seed: seed)
        var rounds: [DetectionRounds.Round] = []
        for kind in DetectionRounds.Kind.allCases {
            rounds += (0..<count(kind)).map { DetectionRounds.Round(kind: kind, seed: seed + UInt64($0)) }
        }
        rounds.shuffle(using: &random)
        state = Lock(State(rounds: rounds))
    }

    var results: [DetectionRounds.Result] { state.withLock { $0.results } }

    @Sendable func next() -> DetectionRounds.Round? { state.withLock { $0.rounds.popLast() } }

    @Sendable func add(_ result: DetectionRounds.Result, of round: DetectionRounds.Round) {
        state.withLock { $0.results.append(result) }
        let verdict = result.isRight ? "right" : result.wasHeldUp ? "held up by this machine" : "WRONG"
        print("\(round.kind) \(round.seed), \(verdict): \(result.text)")
        #expect(result.isRight || result.wasHeldUp, "\(round.kind) \(round.seed): \(result.text)")
    }
}
#endif
