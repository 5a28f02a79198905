internal import HoldfastPlatform

/// A process-wide memory budget for batches in flight.
///
/// Each region may always have one batch of the default size in flight. Grown and pipelined batches need a reservation.
///
/// Sizes are in the unit of ``SizeLimit/size(entries:bytes:)``. A batch takes about four times its size in memory
/// while it is being encoded, and less afterwards.
final class FlightBudget: Sendable {
    /// A share of the budget, which is returned when this object is released.
    final class Reservation: Sendable {
        private let budget: FlightBudget
        private let size: Lock<Int>

        fileprivate init(_ size: Int, of budget: FlightBudget) { (self.size, self.budget) = (Lock(size), budget) }

        deinit { budget.free.withLock { $0 += size.withLock { $0 } } }

        /// Shrinks the reservation to the batch's actual size, and returns the surplus to the budget.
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
    /// The maximum total size of one region's batches in flight, so that a hung region cannot use up the budget.
    static let regionSizeMax = 12 << 20
    /// The smallest reservation; it also bounds the number of batches in flight, each of which needs a connection.
    private static let reservationMin = 256 << 10

    private let free: Lock<Int>

    init(size: Int) { free = Lock(size) }

    /// Reserves `size` of the memory budget for a batch; nil if that much is not free.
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
