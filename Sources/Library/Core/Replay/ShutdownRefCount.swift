internal import HoldfastPlatform

/// A reference count that lets the last service to stop close the controller during a graceful shutdown.
///
/// swift-service-lifecycle stops services one after the other. If the controller stops first, a ``ReplayService`` still
/// needs the open store to acknowledge the batch in flight.
struct ShutdownRefCount: Sendable {
    /// The number of running replay services, and whether the controller has stopped and left its store open for them.
    private let users = Lock((services: 0, isLeft: false))

    /// Registers a replay service that uses the controller.
    func retain() { users.withLock { $0.services += 1 } }

    /// Unregisters a service; true if it was the last user, and must close the controller.
    func release() -> Bool {
        users.withLock { users in
            users.services -= 1
            guard users.services == 0, users.isLeft else { return false }
            users.isLeft = false
            return true
        }
    }

    /// Hands the closing of the store over to the replay services that are still running; false if there are none.
    func deferClose() -> Bool {
        users.withLock { users in
            users.isLeft = users.services > 0
            return users.isLeft
        }
    }
}
