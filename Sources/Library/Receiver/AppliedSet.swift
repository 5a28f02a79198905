public import RegionFailover
public import ReplayFormat
public import ReplayStore

/// The identities of the applied writes, for a receiver that stores them in its own database.
///
/// This is a value type, and you persist its changes yourself. Write ``takeChanges()`` in the same database transaction
/// as the effect of the writes. After a crash, either both are stored or neither is, so each write is applied exactly
/// once. Change a copy, and keep the copy only after the transaction has committed:
///
/// ```swift
/// var next = applied
/// let new = try next.insert(writes.map(\.identity)).map { writes[$0] }
/// try commit(new, next.takeChanges())  // In one transaction, apply the writes and store the changed rows.
/// applied = next
/// ```
///
/// No other process may change the rows between loading and storing: use a single receiver, or load them in the
/// transaction.
///
/// Identities are stored as ranges, so an origin without gaps in its sequences costs one row. The set keeps at most
/// ``StoreLimits/seenRangesMax`` ranges and ``StoreLimits/seenIncarnationsMax`` incarnations for each origin. Beyond
/// that, it forgets the lowest ones. Then it is unknown whether a write with such a low identity was applied.
public struct AppliedSet: Sendable {
    /// Whether the write with an identity was applied.
    public enum Standing: Sendable, Hashable, CaseIterable {
        /// The write has not been applied.
        case new
        /// The write has already been applied.
        case applied
        /// The write's identity is too old to be remembered, so it is unknown whether the write was applied.
        case forgotten
    }

    /// The maximum numbers of ranges, incarnations and origins, which bound the set's memory; only tests change them.
    package struct Limits: Sendable {
        package var ranges = StoreLimits.seenRangesMax
        package var incarnations = StoreLimits.seenIncarnationsMax
        package var origins = AppliedSet.originsMax

        package init() {}
    }

    private struct Origin: Sendable {
        var seen: SeenRanges
        /// The floor (the highest forgotten identity) as the receiver's table has it, so that its row can be deleted
        /// when the floor rises.
        var storedFloor: SeenRanges.Number?

        /// Marks an identity, which must not be a forgotten one, as applied; returns false if it already was.
        mutating func add(_ identity: WriteIdentity) -> Bool {
            guard !seen.contains(SeenRanges.Number(identity)) else { return false }
            seen.insert(incarnation: identity.incarnation, first: identity.sequence, last: identity.sequence)
            return true
        }

        mutating func markClean() {
            seen.markClean()
            storedFloor = seen.floor
        }
    }

    /// The maximum number of origins: 1,024.
    public static let originsMax = 1024

    private var byOrigin: [RegionID: Origin] = [:]
    /// The origins whose rows were loaded; nil if all were.
    private(set) var origins: Set<RegionID>?
    private let limits: Limits

    /// Creates an empty set for all origins.
    public init() { self.init(origins: nil, limits: Limits()) }

    package init(origins: Set<RegionID>?, limits: Limits) {
        self.origins = origins
        self.limits = limits
    }

    /// Creates a set from rows that were stored before.
    ///
    /// - Parameters:
    ///   - rows: All rows, or all rows of `origins`, in any order.
    ///   - origins: The origins whose rows you have loaded; nil for all. The set refuses identities of other origins,
    ///     because it does not know which of their writes were applied.
    /// - Throws: ``HoldfastError`` with `damaged` if the rows are inconsistent: ranges overlap, end before they begin,
    ///   or begin at or below the floor; an origin has two floors; or a row belongs to another origin. It throws `full`
    ///   if the rows have more than ``originsMax`` origins.
    public init(_ rows: some Sequence<AppliedRow>, of origins: [RegionID]? = nil) throws(HoldfastError) {
        try self.init(rows, of: origins, limits: Limits())
    }

    package init(_ rows: some Sequence<AppliedRow>, of origins: [RegionID]?, limits: Limits) throws(HoldfastError) {
        self.init(origins: origins.map { Set($0) }, limits: limits)
        for (origin, rows) in Dictionary(grouping: rows, by: { $0.key.origin }) {
            guard self.origins?.contains(origin) != false else {
                throw .damagedAppliedRows(origin, "these rows were not requested")
            }
            guard byOrigin.count < limits.origins else { throw .tooManyOrigins(limits.origins, index: nil) }
            byOrigin[origin] = try Self.load(origin, rows)
        }
    }

    /// Adds the stored rows of one more origin to a set that was loaded for only some origins.
    mutating func load(_ origin: RegionID, _ rows: [AppliedRow]) throws(HoldfastError) {
        byOrigin[origin] = try Self.load(origin, rows)
        origins?.insert(origin)
    }

    private static func load(_ origin: RegionID, _ rows: [AppliedRow]) throws(HoldfastError) -> Origin {
        var floor: SeenRanges.Number?
        for row in rows where row.key.kind == .floor {
            guard floor == nil else { throw .damagedAppliedRows(origin, "there are two floors") }
            guard row.key.first == 0 else {
                throw .damagedAppliedRows(origin, "a floor begins at \(row.key.first), not at 0")
            }
            floor = SeenRanges.Number(incarnation: row.key.incarnation, sequence: row.last)
        }
        var seen = SeenRanges(floor: floor)
        var previous: AppliedRow?
        for row in rows.filter({ $0.key.kind == .range }).sorted(by: { $0.key < $1.key }) {
            let shown = "\(row.key.first) to \(row.last) of incarnation \(row.key.incarnation)"
            guard row.key.first <= row.last else { throw .damagedAppliedRows(origin, "a range is \(shown)") }
            if let floor, SeenRanges.Number(incarnation: row.key.incarnation, sequence: row.key.first) <= floor {
                throw .damagedAppliedRows(origin, "the range \(shown) begins at or below the floor")
            }
            if let previous, previous.key.incarnation == row.key.incarnation, previous.last >= row.key.first {
                throw .damagedAppliedRows(origin, "the range \(shown) overlaps the one before it")
            }
            seen.load(incarnation: row.key.incarnation, first: row.key.first, last: row.last)
            previous = row
        }
        return Origin(seen: seen, storedFloor: floor)
    }

    // MARK: Reading

    /// Whether the write with an identity was applied; `forgotten` if the rows of its origin were not loaded.
    public func standing(of identity: WriteIdentity) -> Standing {
        guard origins?.contains(identity.origin) != false else { return .forgotten }
        guard let origin = byOrigin[identity.origin] else { return .new }
        let number = SeenRanges.Number(identity)
        if origin.seen.isForgotten(number) { return .forgotten }
        return origin.seen.contains(number) ? .applied : .new
    }

    /// Whether an identity was applied.
    ///
    /// - Parameter identity: The identity of a write.
    /// - Returns: True when it was applied, false when it is new.
    /// - Throws: ``HoldfastError`` with `identityBelowFloor` when this is unknown, `invalidConfiguration` when the rows
    ///   of its origin were not loaded.
    public func contains(_ identity: WriteIdentity) throws(HoldfastError) -> Bool {
        try isApplied(identity, index: nil)
    }

    /// Whether the write with this identity was applied; throws if that is unknown.
    ///
    /// `index` is the write's index in the caller's list of writes, which the error reports.
    func isApplied(_ identity: WriteIdentity, index: Int?) throws(HoldfastError) -> Bool {
        switch standing(of: identity) {
        case .new: return false
        case .applied: return true
        case .forgotten:
            guard let floor = byOrigin[identity.origin]?.seen.floor else {
                throw .appliedOriginNotLoaded(identity, index)
            }
            throw .appliedBelowFloor(identity, floor: floor, index)
        }
    }

    /// The indices of the identities that were not applied, including repeated ones; throws if they cannot be inserted.
    func unapplied(_ identities: [WriteIdentity]) throws(HoldfastError) -> [Int] {
        var added: Set<RegionID> = []
        var indices: [Int] = []
        for (index, identity) in identities.enumerated() where try !isApplied(identity, index: index) {
            indices.append(index)
            if byOrigin[identity.origin] == nil { added.insert(identity.origin) }
            guard byOrigin.count + added.count <= limits.origins else {
                throw .tooManyOrigins(limits.origins, index: index)
            }
        }
        return indices
    }

    // MARK: Changing

    /// Marks a write as applied.
    ///
    /// - Parameter identity: The identity of the write.
    /// - Returns: Whether the write is new: apply it only then.
    /// - Throws: ``HoldfastError`` as ``insert(_:)-([WriteIdentity])`` does; nothing has changed then.
    @discardableResult
    public mutating func insert(_ identity: WriteIdentity) throws(HoldfastError) -> Bool {
        try insert([identity]) == [0]
    }

    /// Marks writes as applied, atomically.
    ///
    /// Pass all writes of a transaction in one call. The set forgets old identities only after the last write of the
    /// call, so that no write is refused because of another one in the same call.
    ///
    /// - Parameter identities: The identities of the writes, in the order in which they came.
    /// - Returns: The indices of the new writes, from 0; of repeated ones, only the first. Apply these writes, in this
    ///   order.
    /// - Throws: ``HoldfastError`` with `identityBelowFloor` when it is unknown whether a write was applied: see
    ///   `index`, `identity` and `floor`. With `full` for more than ``originsMax`` origins, and with
    ///   `invalidConfiguration` when the rows of an origin were not loaded. Nothing has changed then.
    /// - Complexity: One binary search for each identity. Where a new range begins, the ranges after it are moved.
    public mutating func insert(_ identities: [WriteIdentity]) throws(HoldfastError) -> [Int] {
        let candidates = try unapplied(identities)
        var new: [Int] = []
        var touched: Set<RegionID> = []
        for index in candidates {
            let identity = identities[index]
            let isNew = byOrigin[identity.origin, default: Origin(seen: SeenRanges(floor: nil))].add(identity)
            guard isNew else { continue }
            new.append(index)
            touched.insert(identity.origin)
        }
        for origin in touched {
            byOrigin[origin]?.seen.trim(rangesMax: limits.ranges, incarnationsMax: limits.incarnations)
        }
        return new
    }

    // MARK: Rows

    /// Returns the rows to delete and to store in your table, for all changes since the set was loaded or this method
    /// was last called.
    public mutating func takeChanges() -> AppliedChanges {
        var changes = AppliedChanges()
        for (name, origin) in byOrigin where origin.seen.hasChanges {
            for (number, last) in origin.seen.changes {
                let row = AppliedRow(
                    origin: name,
                    incarnation: number.incarnation,
                    first: number.sequence,
                    last: last ?? 0
                )
                if last == nil { changes.removed.append(row.key) } else { changes.stored.append(row) }
            }
            if origin.seen.floorChanged, let floor = origin.seen.floor {
                let row = AppliedRow.floor(name, floor)
                if let stored = origin.storedFloor { changes.removed.append(AppliedRow.floor(name, stored).key) }
                // The key of a floor row changes only with the incarnation. If it is the same, update the row instead
                // of deleting it.
                changes.removed.removeAll { $0 == row.key }
                changes.stored.append(row)
            }
            byOrigin[name]?.markClean()
        }
        changes.removed.sort()
        changes.stored.sort { $0.key < $1.key }
        return changes
    }

    /// Every row of the set, sorted by key, including the changes that were not taken yet.
    public var rows: [AppliedRow] {
        var rows: [AppliedRow] = []
        for (name, origin) in byOrigin {
            if let floor = origin.seen.floor { rows.append(.floor(name, floor)) }
            origin.seen.forEachRange { incarnation, first, last in
                rows.append(AppliedRow(origin: name, incarnation: incarnation, first: first, last: last))
            }
        }
        return rows.sorted { $0.key < $1.key }
    }
}

extension SeenRanges.Number {
    init(_ identity: WriteIdentity) {
        self.init(incarnation: identity.incarnation, sequence: identity.sequence)
    }
}
