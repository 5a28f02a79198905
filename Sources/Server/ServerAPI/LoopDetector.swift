internal import HTTPTransport
internal import HoldfastCore
private import HoldfastPlatform
internal import HoldfastServerCore

/// Refuses a delivery to `/append` whose writes would return to a queue that they have already passed through.
///
/// That queue would ignore them as duplicates, and the sender would delete the last copy as delivered. A delivery
/// names its queue in `Holdfast-Via`, which reveals a direct loop. To find a longer one, the node adds its own queue to
/// that path, and sends it to its own receiver in a probe. Each node on the way does the same. Nothing is stored, so
/// the check works on every replica, and after restarts and changes of address. A move can close a loop too, by handing
/// writes to a queue that forwards them to their source. Writes that this store has numbered need no path, because
/// their origin shows that they have returned.
final class LoopDetector: Sendable {
    /// The number of queues after which a probe is no longer forwarded.
    private static let pathLengthMax = 16
    private static let checkedPathsMax = 1024
    /// How long a probe may delay a delivery, which the node must accept even while its own receiver is down.
    private static let probeTimeout = Duration.seconds(2)

    private let receivers: Receivers
    /// The paths on which no loop was found, with the receiver that was probed.
    private let checked = Lock<[DeliveryPath: Receiver]>([:])

    init(_ receivers: Receivers) { self.receivers = receivers }

    /// Runs `append`, which queues a request's writes for `regions`, and throws if they are in a loop.
    ///
    /// `path`: The request's `Holdfast-Via`; nil if it is not a delivery.
    func withLoopCheck(
        _ path: DeliveryPath?,
        to regions: [RegionID],
        of backend: any Backend,
        _ append: () async throws -> [AppendReceipt]
    ) async throws -> [AppendReceipt] {
        guard let path else { return try await append() }
        // A path of several queues is another node's probe, which needs a current answer.
        for region in regions { try await check(path, region, backend, usesCache: path.count == 1) }
        let receipts = try await append()
        // A node of the loop may have been down during the first check. Writes that have gone round it since are
        // duplicates here, and the error makes the sender keep them.
        for receipt in receipts where !receipt.duplicates.isEmpty {
            try await check(path, receipt.region, backend, usesCache: false)
        }
        return receipts
    }

    /// Throws if any of the delivered `writes` that a queue has ignored as duplicates began in this store, or if a move
    /// has taken them or may be about to.
    func checkIsNoReturn(_ writes: [OutstandingWrite], _ receipt: AppendReceipt, of backend: any Backend) async throws {
        guard !receipt.duplicates.isEmpty else { return }
        let (region, duplicates) = (receipt.region, receipt.duplicates.map { writes[$0].identity })
        let store = try backend.requireTarget().store
        if try await store.read({ $0.hasAssigned(anyOf: Set(duplicates.map(\.origin))) }) {
            throw BadRequest(DeliveryPath.returnText(region), 508, DeliveryPath.loopCode)
        }
        let isMoved = try await store.read { (view) throws(HoldfastError) in
            guard let row = try view.regionRow(region) else { return false }
            let kept = view.retainedChanges()
            return kept.moves(outOf: row.number).contains { $0.positions.upperBound >= row.headPosition }
                || duplicates.contains { kept.departures[row.number]?.reason(of: $0) == .moved }
        }
        guard isMoved else { return }
        throw Self.loopError(
            "This node's queue of '\(region)' has had these writes, and a move has taken them or is unfinished, so the "
                + "sender may have the last copy. \(receipt.accepted) other writes of this request were queued here, "
                + "and would be ignored if they came again. Deliver the rest elsewhere, or return them by a move with "
                + "--as-new"
        )
    }

    /// Throws if the path from `sender` to this node's queue of `region` has a loop, or leads into one.
    private func check(_ sender: DeliveryPath, _ region: RegionID, _ backend: any Backend, usesCache: Bool) async throws
    {
        let target = try backend.requireTarget()
        let path = sender.appending(region, of: target.store.storeID)
        guard !path.hasLoop else { throw Self.loopError("The writes come from this node's own queue of '\(region)'") }
        guard let receiver = receivers.current[region], path.count <= Self.pathLengthMax else { return }
        if usesCache, checked.withLock({ $0[path] }) == receiver { return }
        let isLoop = await Self.leadsIntoLoop(receiver.sink(from: target, member: backend.name, path))
        checked.withLock { checked in
            if checked.count >= Self.checkedPathsMax { checked = [:] }
            checked[path] = isLoop ? nil : receiver
        }
        if isLoop {
            throw Self.loopError("This node forwards writes for '\(region)' to a queue that they have come from")
        }
    }

    private static func leadsIntoLoop(_ sink: HTTPSink) async -> Bool {
        await withTaskGroup(of: Bool.self) { group in
            group.addTask { await sink.probeFindsLoop() }
            group.addTask {
                try? await Task.sleep(for: probeTimeout)
                return false
            }
            defer { group.cancelAll() }
            return await group.next() ?? false
        }
    }

    private static func loopError(_ cause: String) -> BadRequest {
        BadRequest("\(cause). The writes stay queued at the sender.", 508, DeliveryPath.loopCode)
    }
}
