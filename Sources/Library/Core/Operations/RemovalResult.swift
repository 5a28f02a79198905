package import RegionFailover
internal import ReplayFormat
package import ReplayStore

/// The result of one or more steps that remove queued entries.
package struct RemovalResult: Sendable {
    package var count: UInt64
    /// The position up to which removed entries may have been sent already; 0 if none was.
    package var mayArriveThrough: UInt64

    package init(count: UInt64 = 0, mayArriveThrough: UInt64 = 0) {
        (self.count, self.mayArriveThrough) = (count, mayArriveThrough)
    }

    package mutating func add(_ other: Self) {
        (count, mayArriveThrough) = (count + other.count, max(mayArriveThrough, other.mayArriveThrough))
    }

    /// Says that the region can have removed entries nevertheless; nil if it cannot.
    package func warning(_ region: RegionID) -> String? {
        guard mayArriveThrough > 0 else { return nil }
        return "Removed entries up to position \(mayArriveThrough) may be in flight, or may have been sent or moved "
            + "without an acknowledgement, so '\(region)' can have them nevertheless."
    }
}

extension ControlTarget {
    /// Performs a removal step, and determines which of its entries the region may still receive.
    package func remove(_ step: RemovalStep, if context: FailoverCommand.Context) async throws(HoldfastError)
        -> RemovalResult
    {
        let (intent, handedOut) = (step.intent, store.sent)
        if intent.action == .move { handedOut.beginMove(of: intent.queue, through: intent.positions.upperBound) }
        let count = try await perform(.remove(step), if: context).processed.count
        guard count > 0, let first = step.positions.first, let last = step.positions.last else {
            return RemovalResult()
        }
        // A replica does not know what the other members have sent.
        var sent = isReplica ? UInt64.max : await handedOut.highestSent(of: intent.queue)
        // Only the steps of a move have a target, and a move need not be warned of itself.
        if intent.target.isEmpty { sent = max(sent, handedOut.highestMoved(from: intent.queue)) }
        return RemovalResult(count: count, mayArriveThrough: sent < first.lowerBound ? 0 : min(sent, last.upperBound))
    }
}
