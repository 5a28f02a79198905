import ArgumentParser
import Bytes
import Holdfast

/// The option `--if-plan`, which binds the command that a plan prints to the state that the plan has listed.
struct PlanOption: ParsableArguments {
    @Option(
        help: ArgumentHelp(
            "Change nothing unless the plan is still the one that printed this digest.",
            valueName: "digest"
        )
    )
    var ifPlan: String?

    /// Throws `planChanged` if the option names another plan than the `current` one.
    func check(_ current: PlanDigest) throws {
        guard let ifPlan, ifPlan != current.text else { return }
        throw Failure(
            .other,
            code: "planChanged",
            "The store has changed since the plan was printed, so this command would not do exactly what the plan "
                + "listed. Nothing was changed. Run it without --yes to see the current plan, or without --if-plan to "
                + "apply it regardless."
        )
    }
}

/// A digest of the facts that determine what a command changes.
struct PlanDigest {
    fileprivate let text: String

    /// Includes the store's ID, because a restored store assigns the same positions to other writes.
    init(_ store: StoreID, _ facts: [UInt64]) {
        var bytes: [UInt8] = []
        for number in [store.high, store.low] + facts { bytes.append(bigEndian: number) }
        text = String(XXH3.hash128(bytes.span).text.prefix(12))
    }

    /// Completes a command line, by default the one that was typed, so that it applies exactly this plan.
    func applied(by command: String = Advice.typed(without: "--if-plan")) -> String {
        "\(command) --if-plan \(text) --yes"
    }
}

extension StoreAccess {
    /// The digest of a plan for this store.
    func planDigest(_ facts: [UInt64]) async throws(HoldfastError) -> PlanDigest {
        PlanDigest(try await read { $0.superblock.store }, facts)
    }

    /// The digest of a plan that drops the oldest entries of some queues.
    func planDigest(dropping drops: [RegionID: DropEstimate]) async throws(HoldfastError) -> PlanDigest {
        var facts: [UInt64] = []
        for queue in try await statistics() {
            guard let drop = drops[queue.region], let positions = drop.positions else { continue }
            facts += [UInt64(queue.queue), drop.entries, positions.lowerBound, positions.upperBound]
        }
        return try await planDigest(facts)
    }
}
