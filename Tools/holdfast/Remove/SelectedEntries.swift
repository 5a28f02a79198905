import HoldfastCore
import HoldfastStoreTools
import HoldfastTextFormats

/// The positions of the entries to drop or park, divided into parts that fit into one ``RemovalStep`` each.
struct SelectedEntries {
    private(set) var tally = Tally()
    private var steps: [[ClosedRange<UInt64>]] = []
    private var lastStep = Tally()

    var first: UInt64? { steps.first?.first?.lowerBound }
    var last: UInt64? { steps.last?.last?.upperBound }

    /// Adds an entry, whose position must be above all earlier ones.
    mutating func add(_ position: UInt64, rawBytes: Int) {
        let isFull =
            steps.last?.count ?? .max >= RemovalStep.rangesMax || lastStep.entries == RemovalStep.positionsMax
            || lastStep.bytes > RemovalStep.parkedBytesMax / 4
        if isFull {
            steps.append([])
            lastStep = Tally()
        }
        steps[steps.count - 1].extend(by: position)
        lastStep.add(rawBytes)
        tally.add(rawBytes)
    }

    /// The first `count` ranges of positions.
    func ranges(count: Int) -> [ClosedRange<UInt64>] {
        var ranges: [ClosedRange<UInt64>] = []
        for position in steps.joined().joined() {
            ranges.extend(by: position)
            if ranges.count > count { return ranges.dropLast() }
        }
        return ranges
    }

    /// Removes the entries, in smaller steps if the disk is full, and adds them to `result` even if it then throws.
    func remove(_ intent: Removal.Intent, from store: StoreAccess, ifEpoch: UInt64?, _ result: inout RemovalResult)
        async throws(HoldfastError)
    {
        var pending = steps
        while !pending.isEmpty {
            let before = result.count
            var refused: [(step: [ClosedRange<UInt64>], error: HoldfastError)] = []
            for step in pending {
                do throws(HoldfastError) {
                    try await Array(step.joined()).forEachFittingPart { (positions) async throws(HoldfastError) in
                        let ranges: [ClosedRange<UInt64>] = positions.reduce(into: []) { $0.extend(by: $1) }
                        result.add(try await store.remove(RemovalStep(intent, ranges), ifEpoch: ifEpoch))
                        StoreProgress.report(.remove, result.count, of: tally.entries)
                    }
                } catch {
                    // The later steps of a drop can free the space that this one needs.
                    guard error.code == .full, intent.action == .drop else { throw error }
                    refused.append((step, error))
                }
            }
            if let error = refused.first?.error, result.count == before { throw error }
            pending = refused.map(\.step)
        }
    }
}

extension StoreAccess {
    func remove(_ step: RemovalStep, ifEpoch: UInt64? = nil) async throws(HoldfastError) -> RemovalResult {
        guard var request = ControlMessage(.remove(step)) else { preconditionFailure("a removal has no request") }
        request.members.all += (["epoch": ifEpoch] as JSONFields).all
        return try await respond(to: request).read { (members) throws(JSONError) in
            RemovalResult(
                count: try members.required("count"),
                mayArriveThrough: try members.required("mayArriveThrough")
            )
        }
    }
}

extension StoreReader {
    /// The number of entries that earlier runs of the same command have removed from a queue; nil if it has not run.
    ///
    /// A plan's digest adds them to the entries that remain, so that it still matches after an interruption.
    func removedEarlier(_ action: Removal.Action, queue: UInt32, through last: UInt64, target: String = "")
        throws(HoldfastError) -> UInt64?
    {
        let runs = try withSnapshot { $0.retainedChanges().removals }
            .filter { $0.intent.queue == queue && $0.intent.action == action && $0.intent.target == target }
            .filter { $0.intent.positions.upperBound == last }
        return runs.isEmpty ? nil : runs.reduce(0) { $0 &+ $1.entries }
    }
}

extension RemovalResult {
    /// The output fields that say which removed entries the region can have nevertheless.
    func warningFields(_ region: RegionID) -> [Field] {
        guard let warning = warning(region) else { return [] }
        return [Field(json: "mayArriveThrough", mayArriveThrough), Field("warning", warning)]
    }
}
