internal import RegionFailover
internal import ReplayFormat
internal import ReplayStore

// The commands with which a replay makes dead letters.

extension ReplayQueues {
    /// Acknowledges a delivered batch, and parks the entries that it has left out.
    func commitAcknowledgement(of batch: ReplayBatch) async throws(HoldfastError) -> FailoverOutcome {
        var sent = batch.sent
        func acknowledge(through position: UInt64, adding puts: [Int] = []) async throws(HoldfastError)
            -> FailoverOutcome
        {
            let command = FailoverCommand.acknowledge(batch.region, through: position, batch: sent, ifEpoch: nil)
            return try await commit(command, adding: puts, by: .replay)
        }
        do throws(HoldfastError) {
            return try await acknowledge(through: batch.through, adding: batch.heldBack.map(\.deadRowBytesMax))
        } catch {
            guard error.code == .unknownCommand || error.code == .full && !sent.heldBack.isEmpty else { throw error }
        }
        sent.isRoutine = false
        // On a full disk, each acknowledgement makes room for the next dead letters. These separate commands also work
        // while an upgrade is incomplete.
        var rest = batch.heldBack[...]
        for run in exchange(&sent.heldBack, with: []) {
            _ = try await acknowledge(through: run.lowerBound - 1)
            let count = try await parkHeldBack(Array(rest.prefix(run.count)), of: batch.region, queue: batch.queue)
            sent.report?.heldBackAt? &+= count
            rest.removeFirst(run.count)
        }
        return try await acknowledge(through: batch.through)
    }

    /// Parks entries at the head of a queue because of their keys, as many at a time as fit, and returns their number.
    func parkHeldBack(_ entries: [QueueEntry], of region: RegionID, queue: UInt32) async throws(HoldfastError) -> UInt64
    {
        var count: UInt64 = 0
        try await entries.forEachFittingPart { (part) async throws(HoldfastError) in
            let positions = part[part.startIndex].position...part[part.endIndex - 1].position
            count += try await park(ParkedEntries(heldBack: positions, queue: queue), part, of: region)
        }
        return count
    }

    /// Moves entries from the head of a queue to its dead letters.
    ///
    /// - Returns: Their number, which omits any that had already left the queue, and rejected ones that were queued for
    ///   the primary before its promotion.
    func park(_ parking: ParkedEntries, _ entries: some Sequence<QueueEntry>, of region: RegionID)
        async throws(HoldfastError) -> UInt64
    {
        do throws(HoldfastError) {
            let puts = entries.map(\.deadRowBytesMax)
            return try await commit(.park(region, parking), adding: puts, by: .replay).processed.count
        } catch {
            guard error.code == .full else { throw error }
            var waiting = HoldfastError.noRoomToPark(
                in: region,
                "There is no room to park position \(parking.positions.lowerBound) of '\(region)', so the replay waits "
                    + "there. Make room, or export and drop dead letters. The cause: \(error.message)"
            )
            waiting.field = error.field
            throw waiting
        }
    }
}

extension QueueEntry {
    fileprivate var deadRowBytesMax: Int { DeadRow.bytesMax(rawBytes: write.rawBytes) }
}

extension HoldfastError {
    private static let parking = "park"

    /// The error with which a replay waits until it may make another dead letter.
    static func noRoomToPark(in region: RegionID, _ message: String) -> Self {
        var error = Self(code: .full, message: message, region: region)
        error.attempted = parking
        return error
    }

    var isNoRoomToPark: Bool { code == .full && attempted == Self.parking }
}
