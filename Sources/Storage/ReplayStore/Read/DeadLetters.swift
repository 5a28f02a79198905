public import RegionFailover
public import ReplayFormat

/// A write that its region refused, set aside so that the writes after it could be delivered.
public struct DeadLetter: Sendable, Hashable {
    /// Why it was set aside.
    public enum Cause: String, Sendable, Hashable {
        /// It was refused as often as the settings allow.
        case attempts
        /// An earlier write of the same key had become a dead letter.
        case key
    }

    /// The region that has not received it.
    public var region: RegionID
    /// The position that it had in the queue.
    public var position: UInt64
    /// Why it was set aside.
    public var cause: Cause
    /// How often it was sent; 0 if only its key was the reason.
    public var attempts: UInt32
    /// The receiver's last reason for refusing it.
    public var reason: String
    /// When it was set aside, on the controller's clock.
    public var parkedAt: Timestamp
    /// When it was appended.
    public var enqueuedAt: Timestamp
    /// The write itself.
    public var write: OutstandingWrite

    init(_ region: RegionID, _ position: UInt64, _ row: DeadRow) {
        self.region = region
        self.position = position
        cause = row.cause == .attempts ? .attempts : .key
        attempts = row.attempts
        reason = row.reason
        parkedAt = row.parkedAt
        enqueuedAt = row.entry.enqueuedAt
        write = row.entry.write
    }
}

extension StoreView {
    /// A region's dead letters from a position on, in order, until `body` returns false.
    package func deadLetters(
        of region: RegionID,
        from position: UInt64 = 0,
        _ body: (DeadLetter) throws(HoldfastError) -> Bool
    ) throws(HoldfastError) {
        guard let row = try regionRow(region) else { throw .unknownRegion(region) }
        try verifyDeadLetters(region, row)
        let table = Table.dead(row.number)
        do throws(HoldfastError) {
            try scan(table, from: Key.number(position)) { (key, value) throws(HoldfastError) in
                let (position, dead) = try format("A dead letter of region '\(region)'") { () throws(FormatError) in
                    try DeadRow.read(key, value, in: table)
                }
                return try body(DeadLetter(region, position, dead))
            }
        } catch {
            var named = error
            if error.code == .damaged { named.region = named.region ?? region }
            throw named
        }
    }
}

/// A selection of dead letters.
public enum DeadLetterSelection: Sendable, Hashable {
    /// All dead letters of a region.
    case all
    /// The dead letters at these positions.
    case positions(Set<UInt64>)
    /// The dead letters with this key.
    case key([UInt8])

    package func matches(_ position: UInt64, _ write: OutstandingWrite) -> Bool {
        switch self {
        case .all: true
        case .positions(let positions): positions.contains(position)
        case .key(let key): write.key == key
        }
    }
}

extension DeadLetterSelection {
    /// The most positions that one command names, since each step of a call has a command of its own.
    private static let positionsMax = 16_384

    /// Selections with few positions each, which together select the same letters, in order.
    package var parts: [Self] {
        guard case .positions(let positions) = self, positions.count > Self.positionsMax else { return [self] }
        let sorted = positions.sorted()
        return stride(from: 0, to: sorted.count, by: Self.positionsMax).map { start in
            .positions(Set(sorted[start...].prefix(Self.positionsMax)))
        }
    }
}
