import HoldfastCore

/// What an interrupted call of `append` left in one region.
enum CallTrace: Sendable {
    /// At least one write of the append has a position in the queue, so atomicity requires that all of them do.
    case found
    /// None of the append's writes reached the queue.
    case nothing
    /// None of the append's writes was seen, but they may have been queued and then removed before the test saw them.
    case unknown
}

extension RegionAccount {
    /// Checks that the writes of one append are either all absent, or at consecutive positions in their original order.
    ///
    /// Call it after ``compare(_:_:)``, which finds the position of each write.
    func trace(of sequences: Range<UInt64>, _ violations: inout ConservationViolations) -> CallTrace {
        func start(_ sequence: UInt64) -> UInt64? {
            let appended = fates[Int(sequence)].appendedAt
            return appended == 0 ? nil : appended &- (sequence - sequences.lowerBound)
        }
        guard let first = sequences.lazy.compactMap(start).first else {
            return mayHaveLeft(sequences) ? .unknown : .nothing
        }
        for sequence in sequences {
            let wanted = first &+ (sequence - sequences.lowerBound)
            if let found = start(sequence) {
                guard found != first else { continue }
                violations.add(.outOfOrder, in: region, at: fates[Int(sequence)].appendedAt) {
                    "write \(sequence) is here, and the other writes of its call put it at \(wanted)"
                }
            } else if !isUnknown(wanted) {
                violations.add(.missing, in: region, at: wanted) {
                    "write \(sequence) is not here, where the other writes of its call put it"
                }
            }
        }
        return .found
    }

    /// Whether the queue has assigned a position whose write the test never saw.
    private func isUnknown(_ position: UInt64) -> Bool {
        position > 0 && position < UInt64(places.count) && places[Int(position)].sequence == 0
    }

    /// Whether an append could have been queued and removed unseen.
    ///
    /// That requires as many consecutive positions with unknown writes as the append has writes, after the last
    /// position that any receipt had reported when the append was issued.
    private func mayHaveLeft(_ sequences: Range<UInt64>) -> Bool {
        guard !sequences.isEmpty else { return true }
        var run = 0
        for position in places.indices.dropFirst(Int(fates[Int(sequences.lowerBound)].after) + 1) {
            run = isUnknown(UInt64(position)) ? run + 1 : 0
            if run == sequences.count { return true }
        }
        return false
    }
}
