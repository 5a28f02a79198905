public import RegionFailover
internal import ReplayStore

/// A row of an ``AppliedSet``, for a table in the receiver's own database.
///
/// The four parts of ``key-swift.property`` are the table's primary key; ``last`` is its only other column. A sequence
/// or an incarnation can be any `UInt64`. If the database has only signed numbers, store `Int64(bitPattern:)`: the rows
/// can be loaded in any order.
public struct AppliedRow: Sendable, Hashable {
    /// Whether a row records a range of applied writes, or the floor up to which identities are forgotten.
    public enum Kind: UInt8, Sendable, Hashable, CaseIterable {
        /// The writes with the sequence numbers from `first` to `last` were applied.
        case range = 0
        /// The origin's identities up to sequence number `last` of `incarnation` are forgotten, unless a range row
        /// covers them.
        ///
        /// It is unknown whether those writes were applied. An origin has at most one such row, and its `first` is 0.
        case floor = 1
    }

    /// The primary key of a row.
    public struct Key: Sendable, Hashable {
        /// Whether the row is a range of applied writes or a floor.
        public var kind: Kind
        /// The region that has numbered the writes.
        public var origin: RegionID
        /// The generation of the origin's sequence numbers, which increases whenever they restart.
        public var incarnation: UInt64
        /// The first sequence number of a range of applied writes; 0 in a floor row.
        public var first: UInt64

        /// Creates a key from the columns of a table.
        public init(kind: Kind, origin: RegionID, incarnation: UInt64, first: UInt64) {
            self.kind = kind
            self.origin = origin
            self.incarnation = incarnation
            self.first = first
        }
    }

    /// The primary key of the row.
    public var key: Key
    /// The last applied sequence number of a range, or the last forgotten one of a floor.
    public var last: UInt64

    /// Creates a row from the columns of a table.
    public init(kind: Kind = .range, origin: RegionID, incarnation: UInt64, first: UInt64, last: UInt64) {
        key = Key(kind: kind, origin: origin, incarnation: incarnation, first: first)
        self.last = last
    }

    static func floor(_ origin: RegionID, _ number: SeenRanges.Number) -> Self {
        Self(kind: .floor, origin: origin, incarnation: number.incarnation, first: 0, last: number.sequence)
    }
}

extension AppliedRow.Key: Comparable {
    /// Orders keys by origin, kind, incarnation and first sequence.
    public static func < (lhs: Self, rhs: Self) -> Bool {
        (lhs.origin, lhs.kind.rawValue, lhs.incarnation, lhs.first)
            < (rhs.origin, rhs.kind.rawValue, rhs.incarnation, rhs.first)
    }
}

/// The changes that bring the receiver's table up to date with an ``AppliedSet``.
///
/// Both lists are sorted by key. No key is in both of them, so you can apply them in any order.
public struct AppliedChanges: Sendable, Hashable {
    /// The keys of the rows to delete; all these rows exist.
    public var removed: [AppliedRow.Key] = []
    /// Rows to insert, or to update if the key exists.
    public var stored: [AppliedRow] = []

    /// Whether there are no rows to delete, insert or update.
    public var isEmpty: Bool { removed.isEmpty && stored.isEmpty }
}
