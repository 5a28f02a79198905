import ArgumentParser
import HoldfastBytes
import HoldfastCore
import HoldfastZstd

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
    ///
    /// `hasBegun`: Whether an earlier run has applied a part of the plan, so that its details are no longer compared.
    func check(_ current: PlanDigest, hasBegun: Bool = false) throws {
        let length = hasBegun ? PlanDigest.factDigits : .max
        guard let ifPlan, ifPlan.prefix(length) != current.text.prefix(length) else { return }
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
    /// The number of leading digits that do not depend on the details.
    fileprivate static let factDigits = 8
    fileprivate let text: String

    /// Includes the store's ID, because a restored store assigns the same positions to other writes.
    ///
    /// A store that was rolled back does so under the same ID, so the `facts` must include a fingerprint of the last
    /// affected entry. The `details` are facts that the command itself changes in a way that cannot be reconstructed.
    init(_ store: StoreID, _ facts: [UInt64], details: [UInt64] = []) {
        func hash(_ numbers: [UInt64]) -> String {
            let bytes = ([store.high, store.low] + numbers).flatMap { [UInt8](bigEndian: $0) }
            return XXH3.hash128(bytes.span).text
        }
        text = String(hash(facts).prefix(Self.factDigits) + hash(facts + details).suffix(4))
    }

    /// Completes a command line, by default the one that was typed, so that it applies exactly this plan.
    func applied(by command: String = Advice.typedCommand(without: "--if-plan")) -> String {
        "\(command) --if-plan \(text) --yes"
    }
}

extension StoreView {
    /// The fingerprint of the entry or the dead letter at a position; 0 if there is none.
    func fingerprint(at position: UInt64, of region: RegionID, _ codec: FrameCodec) throws(HoldfastError) -> UInt64 {
        guard let row = try regionRow(region) else { return 0 }
        return try heldEntry(at: position, of: row, codec)?.fingerprint ?? 0
    }
}

extension StoreReader {
    func fingerprint(at position: UInt64, of region: RegionID) throws(HoldfastError) -> UInt64 {
        try withSnapshot { (view) throws(HoldfastError) in try view.fingerprint(at: position, of: region, codec) }
    }
}

extension StoreAccess {
    private func fingerprint(at position: UInt64, of region: RegionID) async throws(HoldfastError) -> UInt64 {
        try await read { [codec] (view) throws(HoldfastError) in try view.fingerprint(at: position, of: region, codec) }
    }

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
            facts.append(try await fingerprint(at: positions.upperBound, of: queue.region))
        }
        return try await planDigest(facts)
    }
}
