import HoldfastCore
import HoldfastPlatform
import HoldfastTextFormats

extension StoreAccess {
    /// Appends writes that have been in a queue before, with their provenance, and returns the response.
    ///
    /// Until an upgrade is complete, the store cannot complete the checks of the order. They are then left out, and
    /// ``checksOrder`` becomes false.
    func append(_ writes: ControlMessage.Content, _ members: JSONFields, as requeue: Requeue)
        async throws(HoldfastError) -> ControlMessage
    {
        let checks = checksOrder.withLock { $0 } ? requeue.checks.map(\.jsonFields) : []
        let more: JSONFields = [
            "moved": requeue.moved, "requeued": requeue.requeued, "checked": checks.isEmpty ? nil : checks,
        ]
        do throws(HoldfastError) {
            return try await respond(to: ControlMessage("append", JSONFields(members.all + more.all), writes))
        } catch {
            guard error.code == .unknownCommand, !checks.isEmpty else { throw error }
            checksOrder.withLock { $0 = false }
            return try await append(writes, members, as: requeue)
        }
    }
}
