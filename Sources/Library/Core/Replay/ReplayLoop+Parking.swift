internal import HoldfastPlatform
private import Logging
internal import RegionFailover
internal import ReplayFormat
internal import ReplayStore

// How a replay treats the keys of dead letters.
//
// Under `parkKey`, no entry overtakes a dead letter of its key: a batch leaves such entries out, and its acknowledgement
// parks them. Under the other policies they are sent, and the store records that, so that it can refuse the retry of
// the outdated dead letter.

extension ReplayLoop {
    /// The most entries that one read, or one window of batches, holds back.
    static let heldBackMax = 4096
    private static let heldBackBytesMax = 4 << 20

    /// Applies the policy to the entries of `head` that follow a dead letter, and returns whether the rest can be sent.
    ///
    /// `isAtHead`: Whether all earlier batches are acknowledged; if not, nothing is committed here.
    func respectDeadLetters(in head: inout ReplayStore.Head, isAtHead: Bool = true) async throws(HoldfastError)
        -> Bool
    {
        // Every region applies every entry of a write-ahead log.
        guard snapshot.log == nil else { return true }
        guard snapshot.row.counters.dead > 0 else {
            parked = nil
            // An entry that was parked since the snapshot has left a gap.
            let start = isAtHead ? snapshot.row.headPosition : head.entries.firstPosition
            guard start + UInt64(head.entries.count) <= head.entries.lastPosition else { return true }
            return try await replay.snapshot().row.counters.dead == 0
        }
        guard snapshot.settings.exhaustion.holdsBackKeys else {
            return try await recordOvertaking(by: head, isAtHead: isAtHead)
        }
        // The keys are read after the entries, or a retried write could be taken for a follower of itself.
        let keys = try await refreshParkedKeys()
        // An earlier batch may have left out a write of a key that has been released since.
        guard isAtHead || keys.hasSameRemovals(as: snapshot.row) else { return false }
        let followers = keys.followers(in: head.entries)
        guard !followers.isEmpty else { return true }
        guard !followers.contains(head.entries.firstPosition) else {
            if isAtHead { try await parkFollowersAtHead() }
            return false
        }
        if try await isBisecting ? true : excessOfDeadLetters() != nil {
            head.entries = head.entries.prefix { !followers.contains($0.position) }
        } else {
            head.holdBack(followers, atMost: Self.heldBackMax)
        }
        return true
    }

    /// Returns whether the store knows of every dead letter that these entries overtake; if not, it tells the store.
    ///
    /// The acknowledgement would be too late: the region can apply a batch whose response is lost.
    private func recordOvertaking(by head: ReplayStore.Head, isAtHead: Bool) async throws(HoldfastError) -> Bool {
        await refreshParkedKeysIfPossible()
        guard let parked, let last = parked.lastOvertaking(in: head.entries),
            deliveries.overtakenThrough ?? 0 < min(last, parked.lastPosition + 1)
        else { return true }
        guard isAtHead else { return false }
        do throws(HoldfastError) {
            let place = FailoverCommand.QueuePlace(queue: head.queue, position: snapshot.row.headPosition)
            try await queues.commit(.recordOvertaking(region, through: last, ifHead: place))
            // A resync raises the position too, without moving the head.
            let before = deliveries.overtakenThrough ?? place.position - 1
            withdrawal = snapshot.row.needsResync ? nil : .recordOvertaking(region, through: before, ifHead: place)
            // Read the entries again, because an operator may have parked and retried them meanwhile.
            return false
        } catch {
            // Until an upgrade is complete, only the acknowledgement records it.
            guard error.code == .unknownCommand else { throw error }
            return true
        }
    }

    /// Takes back the record for a batch that the region has rejected, and that has therefore overtaken nothing.
    func withdrawOvertaking() async {
        // If this fails, a retry merely needs `force`.
        if let command = withdrawal.take() { _ = try? await queues.commit(command) }
    }

    /// Parks the entries at the head of the queue for as long as their keys are held back.
    private func parkFollowersAtHead() async throws(HoldfastError) {
        try await checkDeadLetterLimits()
        // These entries are not sent, so congestion control does not apply.
        let head = try await queues.readHead(
            region,
            from: nil,
            entriesMax: Self.heldBackMax,
            bytesMax: Self.heldBackBytesMax
        )
        let followers = try await refreshParkedKeys().followers(in: head.entries)
        let entries = Array(head.entries.prefix { followers.contains($0.position) })
        guard head.queue == snapshot.row.number else { return }
        _ = try await queues.parkHeldBack(entries, of: region, queue: head.queue)
        noteHeldBack(entries)
        replay.clearStoreError()
    }

    /// Records that these entries have become dead letters because of their keys.
    func noteHeldBack(_ entries: [QueueEntry]) {
        guard let first = entries.first else { return }
        parked?.add(entries)
        guard heldBackMessages.admit() != nil else { return }
        let reason = ParkedEntries.heldBackReason
        replay.log(.error, "Entries were parked as dead letters", at: first.position, reason, UInt64(entries.count))
    }

    // MARK: The keys

    /// The last of some delivered batches, with what its acknowledgement says about the dead letters for all of them.
    ///
    /// They are compared with the present dead letters, because an operator may have changed those meanwhile.
    func accountingForDeadLetters(_ batches: [ReplayBatch]) async -> ReplayBatch {
        var last = batches[batches.count - 1]
        guard snapshot.row.counters.dead > 0 else { return last }
        await refreshParkedKeysIfPossible()
        last.heldBackAt = parked?.generation(unlessOvertakenBy: batches.map(\.entries))
        last.heldBack = batches.flatMap(\.heldBack)
        return last
    }

    private func refreshParkedKeys() async throws(HoldfastError) -> ParkedKeys {
        let (region, known) = (region, parked.take())
        let keys = try await queues.read { (view) throws(HoldfastError) in
            try ParkedKeys(view, of: region, known: known)
        }
        parked = keys
        return keys
    }

    /// Without the keys, the entries count as having overtaken the dead letters, so no error must stop the delivery.
    private func refreshParkedKeysIfPossible() async {
        let row = snapshot.row
        // Each drop of an overflowing queue looks like a discard, after which all dead letters are read again.
        let overflows = row.needsResync && row.limits.overflow == .dropOldest
        guard !overflows || snapshot.settings.exhaustion.holdsBackKeys else {
            parked = nil
            return
        }
        _ = try? await refreshParkedKeys()
    }

    // MARK: Limits

    /// Throws `full` if the replay must not make another dead letter.
    ///
    /// This applies only to `parkKey`, under which one busy key could otherwise fill the disk.
    func checkDeadLetterLimits() async throws(HoldfastError) {
        guard snapshot.settings.exhaustion.holdsBackKeys, let excess = try await excessOfDeadLetters() else { return }
        throw .noRoomToPark(in: region, excess)
    }

    private func excessOfDeadLetters() async throws(HoldfastError) -> String? {
        try await queues.read { [region] (view) throws(HoldfastError) in try view.excessiveDeadLetters()[region] }
    }
}

extension ReplayStore.Head {
    /// Moves the entries at `positions` to ``heldBack``, and ends the read with an entry that is sent.
    fileprivate mutating func holdBack(_ positions: Set<UInt64>, atMost most: Int) {
        var sent: [QueueEntry] = []
        for entry in entries {
            guard positions.contains(entry.position) else {
                sent.append(entry)
                continue
            }
            // Otherwise the rest of this append would join the next one.
            if !entry.continues, !sent.isEmpty { sent[sent.count - 1].continues = false }
            heldBack.append(entry)
            if heldBack.count >= most, sent.last?.continues == false { break }
        }
        entries = QueueEntries(sent)
        heldBack.removeAll { [last = entries.lastPosition] in $0.position > last }
    }
}
