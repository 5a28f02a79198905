internal import Platform

/// Bounds what all replays of a process have in flight beyond one batch of the default size for each region.
///
/// It counts in the unit of ``LinkTuning/size(entries:bytes:)``. A batch takes about four times its size in memory while it
/// is encoded, and less afterwards.
final class FlightBudget: Sendable {
    /// A part of the budget, until this object is released.
    final class Reservation: Sendable {
        private let budget: FlightBudget
        private let size: Lock<Int>

        fileprivate init(_ size: Int, of budget: FlightBudget) { (self.size, self.budget) = (Lock(size), budget) }

        deinit { budget.free.withLock { $0 += size.withLock { $0 } } }

        /// Returns what a batch of this size does not need.
        func shrink(to needed: Int) {
            let surplus = size.withLock { size in
                let surplus = max(0, size - max(needed, FlightBudget.reservationMin))
                size -= surplus
                return surplus
            }
            budget.free.withLock { $0 += surplus }
        }
    }

    static let shared = FlightBudget(size: 64 << 20)
    /// A region starts no further batch above this size in flight, so that one that hangs leaves enough for the others.
    static let regionSizeMax = 12 << 20
    /// Each batch in flight needs a connection, so this minimum bounds their number too.
    private static let reservationMin = 256 << 10

    private let free: Lock<Int>

    init(size: Int) { free = Lock(size) }

    /// Reserves `size`; nil if that much is not free.
    func reserve(_ size: Int) -> Reservation? {
        let size = max(size, Self.reservationMin)
        let isFree = free.withLock { free in
            guard free >= size else { return false }
            free -= size
            return true
        }
        return isFree ? Reservation(size, of: self) : nil
    }
}
