private import HoldfastPlatform

/// Divides the address space of a process between LMDB's memory maps and the heap.
///
/// A map is the limit for the size of its data file, and LMDB cannot enlarge it while any transaction is open. So each
/// map should be large. But all maps share one address space, usually 128 TiB, and the Swift runtime ends the process
/// when an allocation fails. Therefore maps never use the last quarter of the address space, and each further map gets
/// a smaller share of the rest.
package struct AddressSpace: Sendable {
    /// The map size that stands for "as large as is reasonable": 4 TiB.
    package static let defaultMapBytes = 4 << 40
    /// The minimum share of the address space for one map, 16 MiB, so that a store is usable even if space is tight.
    static let shareBytesMin = 16 << 20

    package var totalBytes: Int
    package var usedBytes: Int
    /// The number of maps that are open.
    package var maps: Int

    package init(totalBytes: Int, usedBytes: Int, maps: Int) {
        (self.totalBytes, self.usedBytes, self.maps) = (totalBytes, usedBytes, maps)
    }

    /// The size in bytes to grant to a new map, at least `fileBytes`; nil if it would use the heap's address space.
    ///
    /// A size that the caller has chosen is granted if it takes at most half of the available space. Otherwise, the
    /// first map gets up to half of that space, the second a quarter, and so on down to 1/1024. In 128 TiB, that is
    /// 4 TiB for each of the first four maps, and 28 GiB for the thousandth. A file that needs more than its share
    /// gets twice its size, so that reopening a store always makes room.
    package func mapSize(wanted: Int, fileBytes: Int) -> Int? {
        let available = totalBytes - totalBytes / 4 - usedBytes
        guard available >= max(fileBytes, min(wanted, Self.shareBytesMin)) else { return nil }
        if wanted != Self.defaultMapBytes, wanted <= available / 2 { return max(wanted, fileBytes) }
        let share = max(available >> min(maps + 1, 10), 2 * min(fileBytes, available / 2), Self.shareBytesMin)
        return max(min(wanted, Self.roundedDown(share)), fileBytes)
    }

    /// Rounds down to a multiple of 1 MiB, and so of every page size.
    static func roundedDown(_ bytes: Int) -> Int { bytes - bytes % (1 << 20) }
}

/// The address space that one map has been granted; it is returned when this object is released.
final class MapReservation: Sendable {
    private static let granted = Lock((bytes: 0, maps: 0))

    let bytes: Int

    /// Reserves space as ``AddressSpace/mapSize(wanted:fileBytes:)`` decides; nil if there is not enough.
    init?(wanted: Int, fileBytes: Int) {
        // Under `ulimit -v`, all mappings of the process count as used. Without a limit, only LMDB's maps count: other
        // mappings are negligible, except for a sanitizer's shadow memory, which is huge but is not part of the heap.
        let limit = VirtualMemory.limitBytes
        let mapped = limit == nil ? 0 : VirtualMemory.mappedBytes
        let bytes = Self.granted.withLock { granted -> Int? in
            let space = AddressSpace(
                totalBytes: min(limit ?? .max, VirtualMemory.addressableBytes),
                usedBytes: max(granted.bytes, mapped),
                maps: granted.maps
            )
            guard let bytes = space.mapSize(wanted: wanted, fileBytes: fileBytes) else { return nil }
            granted = (granted.bytes + bytes, granted.maps + 1)
            return bytes
        }
        guard let bytes else { return nil }
        self.bytes = bytes
    }

    deinit { Self.granted.withLock { $0 = ($0.bytes - bytes, $0.maps - 1) } }
}
