public import RegionFailover
public import ReplayFormat

/// A write that its region rejected, and that was set aside so that later writes could be delivered.
public struct DeadLetter: Sendable, Hashable {
    /// The reason why a write became a dead letter.
    public enum Cause: String, Sendable, Hashable {
        /// The region rejected the write as many times as the replay settings allow, unless
        /// ``DeadLetter/isParkedByOperator`` is true.
        case attempts
        /// An earlier write of the same key had become a dead letter.
        case key
    }

    /// The region that has not received the write.
    public var region: RegionID
    /// The position that the write had in the queue.
    public var position: UInt64
    /// The reason why the write became a dead letter.
    public var cause: Cause
    /// The number of delivery attempts; 0 if the write was set aside only because of its key.
    public var attempts: UInt32
    /// The reason that the receiver gave when it last rejected the write.
    public var reason: String
    /// When the write became a dead letter, on the controller's clock.
    public var parkedAt: Timestamp
    /// When the write was appended to the queue.
    public var enqueuedAt: Timestamp
    /// The write itself.
    public var write: OutstandingWrite

    /// Whether an operator set the write aside, with `holdfast park` or `POST /remove`.
    public var isParkedByOperator: Bool { cause == .attempts && attempts == 0 && reason.hasPrefix(Self.parkedBy) }

    static let lateCause = LeadCause(
        by: "the controller",
        reason: "a late write from this region's outbox, not delivered"
    )

    /// Whether this is a late write of the region itself, which no write for that region has to wait for.
    package var isLateWrite: Bool { isParkedByOperator && reason == Self.reason(parkedBy: Self.lateCause) }

    /// The cause as the tool and the HTTP API print it.
    ///
    /// `operator` is not a case of ``Cause``, because that would break programs that switch over it.
    package var causeName: String { isParkedByOperator ? "operator" : cause.rawValue }

    private static let parkedBy = "parked by "

    static func reason(parkedBy cause: LeadCause) -> String {
        parkedBy + cause.caller + (cause.reason.isEmpty ? "" : ": \(cause.reason)")
    }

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
    /// Calls `body` with each of a region's dead letters from `position` on, in order, until it returns false.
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
    /// The maximum number of positions in one command; a larger selection is split across several.
    private static let positionsMax = 16_384

    /// This selection split, in ascending order of position, into selections that each fit in one command.
    package var parts: [Self] {
        guard case .positions(let positions) = self, positions.count > Self.positionsMax else { return [self] }
        let sorted = positions.sorted()
        return stride(from: 0, to: sorted.count, by: Self.positionsMax).map { start in
            .positions(Set(sorted[start...].prefix(Self.positionsMax)))
        }
    }
}
