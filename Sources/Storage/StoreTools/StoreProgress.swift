private import Platform

/// Reports the progress of a long pass over a store to the process's observer, if it has one.
package enum StoreProgress {
    /// What a pass counts; one operation can make several passes.
    package enum Pass: String, Sendable {
        case copy = "rows copied"
        case check = "blocks checked"
        case salvage = "pages read"
        case load = "entries written"
        case read = "entries read"
        case compare = "entries compared"
        case remove = "entries removed"
    }

    /// `total` is nil if it is unknown.
    package typealias Observer = @Sendable (_ pass: Pass, _ done: UInt64, _ total: UInt64?) -> Void

    // Not a task-local value: with optimisation, Swift 6.3 crashes when it binds one that has a function type.
    private static let observer = Lock<Observer?>(nil)

    package static func observe(_ new: @escaping Observer) { observer.withLock { $0 = new } }

    package static func note(_ pass: Pass, _ done: UInt64, of total: UInt64? = nil) {
        observer.withLock { $0 }?(pass, done, total)
    }
}
