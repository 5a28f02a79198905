/// Reports the progress of a long pass over a store to the task's observer, if it has one.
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

    @TaskLocal package static var observer: Observer?

    package static func note(_ pass: Pass, _ done: UInt64, of total: UInt64? = nil) {
        observer?(pass, done, total)
    }
}
