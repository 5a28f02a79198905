internal import Platform

/// Makes the service that ends last close the controller at a graceful shutdown.
///
/// swift-service-lifecycle ends services one after the other. If the controller ends first, a ``ReplayService`` still
/// needs the open store to acknowledge the batch that is under way.
struct LastOut: Sendable {
    /// `isLeft`: Whether the controller has ended, and left its store open.
    private let users = Lock((services: 0, isLeft: false))

    /// Notes that a service sends from the controller.
    func enter() { users.withLock { $0.services += 1 } }

    /// Notes that a service has ended; true if it was the last one, and must close the controller.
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
