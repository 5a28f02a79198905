private import HoldfastPlatform

/// Reports the progress of a long scan of a store to the process-wide observer, if one is registered.
package enum StoreProgress {
    /// A phase of a long operation; the raw value names the unit in which the phase reports its progress.
    package enum Pass: String, Sendable {
        case copy = "rows copied"
        case check = "blocks checked"
        case salvage = "pages read"
        case load = "entries written"
        case read = "entries read"
        case compare = "entries compared"
        case remove = "entries removed"
    }

    /// Receives the progress of a pass; `total` is nil if it is unknown.
    package typealias Observer = @Sendable (_ pass: Pass, _ done: UInt64, _ total: UInt64?) -> Void

    /// Wraps the observer in a struct, so that the generic `Lock` does not store a function type directly.
    ///
    /// Swift would otherwise wrap the stored closure in one more thunk on each access through the lock. A task-local
    /// value is not an option, because Swift 6.3 miscompiles one that has a function type.
    private struct Registration {
        var observer: Observer?
    }

    private static let registration = Lock(Registration())

    package static func observe(_ observer: @escaping Observer) { registration.withLock { $0.observer = observer } }

    package static func report(_ pass: Pass, _ done: UInt64, of total: UInt64? = nil) {
        registration.withLock { $0 }.observer?(pass, done, total)
    }
}
