private import HoldfastBytes
package import RegionFailover
package import ReplayFormat
package import ReplayStore

/// Keeps the order check of a command valid while the command queues its old writes in several parts.
///
/// Each part carries an ``OrderCheck``, and its transaction compares only the positions after that. The watch reads the
/// writes of others in between, so that those few positions never include an earlier part, or a long backlog.
package struct OrderWatch: Sendable {
    private var check: OrderCheck
    private let isRetry: Bool
    /// The positions of the writes that others have queued since the command's own check, by the hashes of their keys.
    private var laterKeys: [UInt64: UInt64] = [:]
    /// The positions of the command's own parts that follow writes of others which are still to be read.
    private var parts: [Range<UInt64>] = []
    private var mustRead = true
    /// Whether others have queued a write since the watch began.
    package private(set) var hasMetOthers = false

    private static let positionsPerRead: UInt64 = 4096

    /// Begins to watch a queue.
    ///
    /// `row`: The queue's row from before the command has read the queue.
    /// `isRetry`: Whether the old writes are dead letters of this queue.
    package init(_ region: RegionID, _ row: RegionRow, isRetry: Bool = false) {
        check = OrderCheck(region, queue: row.number, through: row.nextPosition - 1)
        self.isRetry = isRetry
    }

    /// The hash that stands for a key.
    package static func hash(_ key: [UInt8]) -> UInt64 { XXH3.hash64(key.span) }

    /// Returns the check for the next part, whose keys have these hashes.
    ///
    /// - Throws: `orderUnknown` if another write of such a key has arrived, or may have.
    package mutating func check(_ hashes: some Sequence<UInt64>, in store: some StoreReading)
        async throws(HoldfastError) -> OrderCheck
    {
        if mustRead {
            for part in parts {
                try await read(upTo: part.lowerBound, in: store)
                check.through = max(check.through, part.upperBound - 1)
            }
            parts = []
            try await read(upTo: try await store.statistics(of: check.region).nextPosition, in: store)
        }
        guard !laterKeys.isEmpty else { return check }
        for hash in hashes {
            if let position = laterKeys[hash] { throw .concurrentWrite(at: position, of: check.region) }
        }
        return check
    }

    /// Records the positions that a part has got.
    package mutating func record(_ positions: Range<UInt64>) {
        mustRead = positions.lowerBound > check.through + 1
        if mustRead {
            parts.append(positions)
            hasMetOthers = true
        } else {
            check.through = positions.upperBound - 1
        }
    }

    private mutating func read(upTo end: UInt64, in store: some StoreReading) async throws(HoldfastError) {
        let (region, isRetry, codec) = (check.region, isRetry, store.codec)
        while case let start = check.through + 1, start < end {
            let positions = start..<(start + min(end - start, Self.positionsPerRead))
            let keys = try await store.read { (view) throws(HoldfastError) in
                guard let row = try view.regionRow(region) else { throw .unknownRegion(region) }
                var keys: [UInt64: UInt64] = [:]
                try view.forEachLaterKey(at: positions, of: region, row, codec, isRetry: isRetry) { position, key in
                    keys[Self.hash(key)] = position
                }
                return keys
            }
            laterKeys.merge(keys, uniquingKeysWith: min)
            hasMetOthers = true
            check.through = positions.upperBound - 1
        }
    }
}

extension StoreReading {
    /// Begins to watch a queue; call it before the queue's writes are compared with the old ones.
    package func watchOrder(of region: RegionID, isRetry: Bool = false) async throws(HoldfastError) -> OrderWatch {
        try await read { (view) throws(HoldfastError) in
            guard let row = try view.regionRow(region) else { throw .unknownRegion(region) }
            return OrderWatch(region, row, isRetry: isRetry)
        }
    }
}
