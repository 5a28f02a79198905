package import RegionFailover

/// The kinds of origin that Holdfast gives to writes which arrive without an identity.
///
/// A receiver skips a write whose identity it has seen, so no identity may be assigned twice. Every such origin
/// consists of a store's UUID, a dot, and a suffix. The origins are stored and delivered, so their forms never change.
package enum AssignedOrigin: Sendable, CaseIterable {
    /// `UUID.N`: a local store assigns it to the writes of callers; `N` is the number of the oldest target queue.
    ///
    /// A queue's number is never reused. The second half of the UUID is combined with the inode and the birth time of
    /// the store's directory, so copies in other directories have other origins. The sequence numbers begin at a value
    /// that is derived from the time whenever the store is opened, which covers older files that are put back.
    case queue
    /// `UUID.HASH`: a replica assigns it to the writes that it proposes.
    ///
    /// The UUID is derived from the cluster's name. The hash covers the member's name, the last rollback, and the nonce
    /// of the ``Numbering``, which tells clones apart. After a restart, the sequence numbers continue above both the
    /// time and the last number in the queues.
    case member
    /// `UUID.xHASH`: all replicas assign it to the writes of an application's committed entry.
    ///
    /// The hash covers the target queues, their start positions, which a rollback changes, and the nonce of the
    /// ``Numbering``. The sequence numbers are replicated state, and jump whenever the log may have gone back.
    case committed
    /// `UUID.mN`: the tool assigns it to writes that have been in a queue before.
    ///
    /// For a move, the UUID and `N` name the source queue, and the sequence numbers depend on the entries' positions
    /// and times, so a repeated move assigns the same identities, and a rolled-back source other ones. Old stores also
    /// have origins with a random UUID, in which `N` is 0.
    case requeued

    /// The origin of this kind for a store, and for a queue's number or a hash.
    package func origin(in store: StoreID, _ number: some UnsignedInteger) -> RegionID {
        let suffix =
            switch self {
            case .queue: "\(number)"
            case .member: hexadecimal(UInt64(number))
            case .committed: "x" + hexadecimal(UInt64(number))
            case .requeued: "m\(number)"
            }
        return RegionID(stringLiteral: "\(store).\(suffix)")
    }

    /// The kind of an origin; nil if it does not begin with a UUID and a dot.
    ///
    /// A user's own origin can have that form too, and then counts as assigned.
    package init?(of origin: RegionID) {
        let (text, dash) = (origin.rawValue, UInt8(ascii: "-"))
        let bytes = text.utf8.span
        guard bytes.count > 37, bytes[36] == UInt8(ascii: "."),
            bytes[8] == dash, bytes[13] == dash, bytes[18] == dash, bytes[23] == dash
        else { return nil }
        switch bytes[37] {
        case UInt8(ascii: "x"): self = .committed
        case UInt8(ascii: "m"): self = .requeued
        // A hash has 16 digits, and a queue's number at most 10.
        default: self = bytes.count == 37 + 16 ? .member : .queue
        }
    }
}
