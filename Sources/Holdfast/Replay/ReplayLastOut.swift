internal import Platform

/// A reference count that lets the last service to stop close the controller during a graceful shutdown.
///
/// swift-service-lifecycle stops services one after the other. If the controller stops first, a ``ReplayService`` still
/// needs the open store to acknowledge the batch in flight.
struct ShutdownRefCount: Sendable {
    /// `isLeft`: Whether the controller has stopped and left its store open.
    private let users = Lock((services: 0, isLeft: false))

    /// Registers a replay service that uses the controller.
    func enter() { users.withLock { $0.services += 1 } }

    /// Unregisters a service; true if it was the last user, and must close the controller.
    func leave() -> Bool {
        users.withLock { users in
            users.services -= 1
            guard users.services == 0, users.isLeft else { return false }
            users.isLeft = false
            return true
        }
    }

    /// Leaves the store open for the services that still send from it; false if there is none.
    func leaveOpen() -> Bool {
        users.withLock { users in
            users.isLeft = users.services > 0
            return users.isLeft
        }
    }
}
