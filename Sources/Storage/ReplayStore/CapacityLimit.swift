/// The limit that an error with the code `full` has reached.
///
/// The raw value is the public ``HoldfastError/field``. Replicas also store and hash it, so it never changes.
package enum CapacityLimit: String, Sendable {
    // The configured limits of one queue, and of all queues together.
    case entries = "entries"
    case bytes = "bytes"
    case age = "age"
    case totalEntries = "total.entries"
    case totalBytes = "total.bytes"

    // The limits of the format: a queue's positions, an origin's sequence numbers, and a receiver's origins.
    case position = "position"
    case sequence = "sequence"
    case origins = "origins"

    // The resources of one machine: its disk, `ulimit -f`, and LMDB's memory map and tables.
    case disk = "disk"
    case fileSize = "fileSize"
    case map = "map"
    case tables = "tables"

    /// Whether reaching the limit depends only on the logical state, so that all replicas reach it at the same entry.
    ///
    /// Only such a limit may refuse a command of the log. A replica that refused a command for a reason of its own
    /// would diverge from those that execute it.
    package var isDeterministic: Bool {
        switch self {
        case .entries, .bytes, .age, .totalEntries, .totalBytes, .position, .sequence, .origins: true
        case .disk, .fileSize, .map, .tables: false
        }
    }
}
