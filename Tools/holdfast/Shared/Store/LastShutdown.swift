import HoldfastPlatform

/// How the last process that wrote to a store has left it.
enum LastShutdown {
    case clean, unclean, unknown

    /// Examines the directory of a store that no process has open.
    init(of store: String) {
        // Closing a store removes its journal. That evidence comes first, because a copy can lack LOCK, and because
        // LOCK is not synced, so it can describe an earlier process after a power failure.
        if FileSystem.exists(store + "/journal.0") {
            self = .unclean
        } else if DirectoryLock.wasClosedCleanly(in: store) {
            self = .clean
        } else {
            self = DirectoryLock.hadStore(in: store) ? .unclean : .unknown
        }
    }

    var isClean: Bool? { self == .unknown ? nil : self == .clean }

    var text: String {
        switch self {
        case .clean: "closed cleanly"
        case .unclean: "not closed cleanly (its process crashed, was killed or failed, or it was copied while open)"
        case .unknown: "unknown (the file LOCK does not record it)"
        }
    }
}
