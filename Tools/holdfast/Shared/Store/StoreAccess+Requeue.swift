import HoldfastCore
import HoldfastTextFormats

extension StoreAccess {
    /// Appends writes that have been in a queue before, with their provenance, and returns the response.
    func append(_ writes: ControlMessage.Content, _ members: JSONFields, as requeue: Requeue)
        async throws(HoldfastError) -> ControlMessage
    {
        let provenance: JSONFields = ["moved": requeue.moved, "requeued": requeue.requeued]
        return try await respond(to: ControlMessage("append", JSONFields(members.all + provenance.all), writes))
    }
}
