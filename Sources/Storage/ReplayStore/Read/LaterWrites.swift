private import HoldfastBytes
package import HoldfastZstd
package import RegionFailover
package import ReplayFormat

// Completes an ``OrderCheck``: a write that has arrived since the check must not have the key of an old write.
//
// The comparison uses only keys, and not ages, because the replicas need not agree on the evidence of a write's age.

extension RowReader where Self: ~Copyable {
    /// Calls `body` with the position and the key of each entry and dead letter at `positions`, unless its key is empty.
    ///
    /// `isRetry`: Whether the old writes are dead letters of this queue. The replay compares its deliveries with those.
    ///
    /// - Throws: `orderUnknown` if a write at one of these positions has left the queue without being compared.
    package func forEachLaterKey(
        at positions: Range<UInt64>,
        of region: RegionID,
        _ row: RegionRow,
        _ codec: FrameCodec,
        isRetry: Bool,
        _ body: (_ position: UInt64, _ key: [UInt8]) throws(HoldfastError) -> Void
    ) throws(HoldfastError) {
        guard !positions.isEmpty else { return }
        var count = 0
        func visit(_ position: UInt64, _ key: [UInt8]) throws(HoldfastError) {
            count += 1
            if !key.isEmpty { try body(position, key) }
        }
        try forEachBlock(of: row, overlapping: [ClosedRange(positions)]) { (block) throws(HoldfastError) in
            let entries = try format("A block of region '\(region)'") { () throws(FormatError) in
                try block.verified().entries(codec)
            }
            for entry in entries where entry.position >= row.headPosition && positions.contains(entry.position) {
                try visit(entry.position, entry.write.key)
            }
        }
        if row.counters.dead > 0 {
            try scan(.dead(row.number), from: Key.number(positions.lowerBound)) { (key, value) throws(HoldfastError) in
                let (position, letter) = try format("A dead letter of region '\(region)'") { () throws(FormatError) in
                    try DeadRow.read(key, value, in: .dead(row.number))
                }
                if positions.contains(position) { try visit(position, letter.entry.write.key) }
                return positions.contains(position)
            }
        }
        guard count < positions.count else { return }
        if isRetry, try deliveries(to: region).overtakenThrough ?? .max < positions.lowerBound { return }
        throw HoldfastError(
            code: .orderUnknown,
            text: "The order is unknown: other writes arrived for '\(region)' while the command ran, from position "
                + "\(positions.lowerBound) on, and left the queue before their keys were compared. "
                + "\(ErrorText.nothingQueued). Compare the remaining writes with the region's data, and force them "
                + "if the order is right. To avoid this, run 'holdfast region pause STORE --region \(region)' before such a "
                + "command.",
            region: region
        )
    }
}

extension StoreTransaction {
    /// Throws `orderUnknown` if a write after the checked position has one of the `keys`, or may have had one.
    ///
    /// It changes nothing, so that a refusal does not abort the other calls of the transaction.
    func complete(_ check: OrderCheck, isRetry: Bool, keys: () -> [[UInt8]]) throws(HoldfastError) {
        try checkQueue(check.queue, of: check.region)
        let queue = try queue(check.region)
        let end = queue.row.nextPosition
        // A store that has gone back since the check has other writes at the checked positions.
        try checkQueued(check.through, queue, "Nothing of the call was queued. Try it again.")
        guard check.through + 1 < end || queue.singles.count > 0 else { return }
        let keys = Set(keys().filter { !$0.isEmpty })
        guard !keys.isEmpty else { return }
        func compare(_ position: UInt64, _ key: [UInt8]) throws(HoldfastError) {
            if keys.contains(key) { throw .concurrentWrite(at: position, of: check.region) }
        }
        do throws(HoldfastError) {
            let positions = (check.through + 1)..<end
            try forEachLaterKey(at: positions, of: check.region, queue.row, core.codec, isRetry: isRetry, compare)
        } catch {
            if core.isReplicated, error.code == .damaged { try requireIntactHead(nil, at: nil, of: queue) }
            throw error
        }
        for (position, write) in zip(end..., queue.singles.writes) { try compare(position, write.key) }
    }
}

extension PreparedFrame {
    var keys: [[UInt8]] { (0..<count).map { entries.write($0).key } }
}

extension AppendCall {
    var keys: [[UInt8]] {
        switch content {
        case .new(let writes): writes.map(\.key)
        case .single(let writes): writes.map(\.key)
        case .frames(let frames): frames.flatMap(\.keys)
        }
    }
}

extension HoldfastError {
    /// The error for a write that has arrived during a command, with the key of one of its old writes.
    package static func concurrentWrite(at position: UInt64, of region: RegionID) -> Self {
        Self(
            code: .orderUnknown,
            text: "Another write arrived for '\(region)' while the command ran, at position \(position), and an older "
                + "write of the same key would overwrite it. \(ErrorText.nothingQueued). Try the remaining writes again, "
                + "so that they are compared with that one. If the key keeps getting writes, stop its writer first.",
            region: region
        )
    }
}
