public import ReplayStore

/// The highest epoch that a receiver has seen, for a receiver that stores it in its own database.
///
/// This is a value: store ``highest`` in the same database transaction as the effect of the admitted call. Then no call
/// of a sender with an older epoch can take effect after it. ``FencingGuard`` and ``AppliedLedger`` store the epoch
/// themselves.
public struct FencingEpoch: Sendable, Hashable {
    /// The highest epoch that was admitted; 0 before the first.
    public private(set) var highest: UInt64

    /// Creates a value from the highest epoch that your database has stored; pass 0 if it has none.
    public init(highest: UInt64 = 0) { self.highest = highest }

    /// Throws if an epoch is below the highest one admitted so far; otherwise keeps it as the highest.
    ///
    /// - Parameter epoch: The sender's epoch, at least 1.
    /// - Returns: Whether it is higher than all earlier ones: store it then.
    /// - Throws: ``HoldfastError`` with `staleEpoch` when it is below the highest one, which is in `count`; with
    ///   `invalidConfiguration` when it is 0, which is invalid. Nothing has changed then.
    @discardableResult
    public mutating func admit(_ epoch: UInt64) throws(HoldfastError) -> Bool {
        guard epoch > 0 else {
            throw .invalid(
                field: "epoch",
                "Epoch 0 is invalid: epochs begin with 1. Nothing was changed. Send the epoch of the last promotion."
            )
        }
        guard epoch >= highest else {
            var error = HoldfastError(
                code: .staleEpoch,
                message: "Epoch \(epoch) is outdated: the highest epoch is \(highest). Nothing was changed. The sender "
                    + "is not the acting primary any more."
            )
            error.count = highest
            throw error
        }
        defer { highest = epoch }
        return epoch > highest
    }
}
