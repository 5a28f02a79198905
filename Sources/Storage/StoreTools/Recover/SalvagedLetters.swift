/// The locations of one queue's salvaged dead letters, which can be too large to keep in memory.
struct SalvagedLetters {
    /// Consecutive dead letters in one place.
    struct Run {
        var positions: ClosedRange<UInt64>
        var location: SalvagedLocation
    }

    private var runs: [Run] = []
    /// The positions whose dead letters the journal has deleted; a position never gets a second one.
    private var deleted: Set<UInt64> = []

    mutating func add(_ position: UInt64, at location: SalvagedLocation) {
        guard (position...position).arePositions else { return }
        // A leaf's pairs are salvaged in the order of their offsets, which is often the reverse of their keys.
        if let last = runs.last, last.location == location,
            position == last.positions.upperBound + 1 || position + 1 == last.positions.lowerBound
        {
            runs[runs.count - 1].positions =
                min(position, last.positions.lowerBound)...max(position, last.positions.upperBound)
        } else {
            runs.append(Run(positions: position...position, location: location))
        }
    }

    mutating func delete(_ position: UInt64) { deleted.insert(position) }

    /// Returns one location for each dead letter, in ascending order of position.
    func sorted() -> AnyIterator<(position: UInt64, location: SalvagedLocation)> {
        var rest = runs.sorted { $0.positions.lowerBound < $1.positions.lowerBound }[...]
        var next: UInt64 = 1
        return AnyIterator {
            while let run = rest.first {
                let position = max(next, run.positions.lowerBound)
                guard run.positions.contains(position) else {
                    rest.removeFirst()
                    continue
                }
                next = position + 1
                if !deleted.contains(position) { return (position, run.location) }
            }
            return nil
        }
    }
}
