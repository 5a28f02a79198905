internal import HoldfastTextFormats
public import RegionFailover
internal import ReplayFormat
internal import ReplayStore

/// A token for all entries that were queued for a region at one moment.
///
/// Its text form can be stored or sent to another process. Any process that has the store open can wait for it, even
/// after a restart.
public struct SyncPoint: Sendable, Hashable, CustomStringConvertible {
    /// The region whose queue the token refers to.
    public let region: RegionID
    /// The last position that the token covers; 0 if nothing had been queued.
    public let through: UInt64
    let store: StoreID
    let queue: UInt32
    /// The queue's counters of that moment, so that an entry cannot leave undelivered unnoticed before a wait begins.
    let retried: UInt64
    let gone: UInt64

    /// The token as text: store, queue, position, region and two counters, separated by colons.
    public var description: String { "\(store):\(queue):\(through):\(region):\(retried):\(gone)" }
}

extension SyncPoint {
    /// Parses the text of a token; nil if the text is invalid.
    public init?(_ text: String) {
        var parts = text.split(separator: ":", omittingEmptySubsequences: false)
        // A stored token of 1.5.0 has no counters. Zeros can only make it less complete.
        if parts.count == 4 { parts += ["0", "0"] }
        guard parts.count == 6, let store = StoreID(uuid: String(parts[0])), let queue = UInt32(parts[1]),
            let through = UInt64(parts[2]), let region = try? RegionID(String(parts[3])),
            let retried = UInt64(parts[4]), let gone = UInt64(parts[5])
        else { return nil }
        self.init(region: region, through: through, store: store, queue: queue, retried: retried, gone: gone)
    }
}

/// Whether the entries before a ``SyncPoint`` have reached their region.
///
/// The counts can include later entries, so the outcome may be incomplete although the region has all earlier ones.
public struct SyncOutcome: Sendable, Hashable {
    /// The number of entries that were dead letters when the token was taken, or have become one since.
    public var parked: UInt64
    /// The number of entries that were dropped or found damaged since the token was taken.
    public var gone: UInt64
    /// Whether the region is marked as lacking writes.
    public var needsResync: Bool
    /// Whether the region has received every entry that was queued when the token was taken, and is not marked.
    ///
    /// An entry that an operator had dropped before that moment does not count.
    public var isComplete: Bool { parked == 0 && gone == 0 && !needsResync }

    package init(parked: UInt64, gone: UInt64, needsResync: Bool) {
        (self.parked, self.gone, self.needsResync) = (parked, gone, needsResync)
    }
}

extension ControlTarget {
    func syncPoint(for region: RegionID) async throws(HoldfastError) -> SyncPoint {
        try await read { (view) throws(HoldfastError) in
            guard let row = try view.regionRow(region) else { throw .unknownRegion(region) }
            return SyncPoint(
                region: region,
                through: row.nextPosition - 1,
                store: view.superblock.store,
                queue: row.number,
                retried: row.counters.retried,
                gone: row.gone
            )
        }
    }

    func wait(for point: SyncPoint, atMost milliseconds: Int64?) async throws(HoldfastError) -> SyncOutcome {
        let started = source.elapsedMilliseconds
        consumers.acknowledgements.beginWaiting(for: point.region)
        defer { consumers.acknowledgements.endWaiting(for: point.region) }
        while true {
            let version = signal.version(of: point.region)
            // The read fails if the store is unusable. Such a store does not change, and would never wake this task.
            let row = try await queueRow(of: point)
            if row.headPosition > point.through {
                let parked = row.parkedTotal - min(row.parkedTotal, point.retried)
                return SyncOutcome(parked: parked, gone: row.gone &- point.gone, needsResync: row.needsResync)
            }
            guard !Task.isCancelled else {
                throw HoldfastError(code: .cancelled, message: "The task was cancelled while it waited.")
            }
            guard let milliseconds else {
                await signal.wait(for: point.region, after: version)
                continue
            }
            let left = max(0, milliseconds) - (source.elapsedMilliseconds - started)
            guard left > 0 else {
                let pending = min(row.entries, point.through - row.headPosition + 1)
                var error = HoldfastError(
                    code: .replayPending,
                    message:
                        "Region '\(point.region)' has not yet received \(pending) of the entries up to position "
                        + "\(point.through). Nothing was changed. Wait again, or check its replay.",
                    region: point.region
                )
                error.count = pending
                throw error
            }
            await signal.wait(for: point.region, after: version, atMost: left, by: source)
        }
    }

    private func queueRow(of point: SyncPoint) async throws(HoldfastError) -> RegionRow {
        try await read { (view) throws(HoldfastError) in
            let row = try view.regionRow(point.region)
            guard point.store == view.superblock.store, let row, row.number == point.queue else {
                throw HoldfastError(
                    code: .staleToken,
                    message:
                        "The sync point is from another store, or from a queue of region '\(point.region)' that has "
                        + "since been removed. Take a new sync point.",
                    region: point.region
                )
            }
            return row
        }
    }

    /// Responds to the request `sync`, which takes a sync point unless it has one, and waits for it.
    func sync(_ fields: JSONFields, within milliseconds: Int64) async throws -> JSONFields {
        let (region, given) = (try fields.region(), try fields.optional("point", String.self))
        let sender: RegionID? = try fields.optional("sender")
        if given == nil, isReplica { _ = try await linearizableMachine() }
        let known = if let given { SyncPoint(given) } else { try await syncPoint(for: region) }
        guard let point = known, point.region == region else {
            throw JSONError("\"point\" is no sync point of that region")
        }
        do throws(HoldfastError) {
            var outcome = try await wait(for: point, atMost: milliseconds)
            // The late writes of a former primary never reach the other queues; they mark their sender instead.
            if let sender, try await store.statistics(of: sender).needsResync { outcome.needsResync = true }
            return [
                "point": point.description, "reached": true, "complete": outcome.isComplete, "parked": outcome.parked,
                "gone": outcome.gone, "needsResync": outcome.needsResync,
            ]
        } catch {
            guard error.code == .replayPending else { throw error }
            return ["point": point.description, "reached": false]
        }
    }
}
