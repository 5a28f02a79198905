import Holdfast
import Platform
import TextFormats

/// Appends writes that have been in a queue before, and tells the store as much about them as it understands.
final class RequeuedAppend: Sendable {
    /// How many of the newest fields the store has refused, as a service of an earlier release does.
    private let unknownFields = Lock(0)

    /// Sends an `append` request with the given `members`, and returns its response.
    func send(_ writes: [OutstandingWrite], _ members: JSONFields, _ requeue: Requeue, to store: StoreAccess)
        async throws(HoldfastError) -> ControlMessage
    {
        let all = (["moved": requeue.moved, "requeued": requeue.requeued] as JSONFields).all
        while true {
            let fields = all.dropLast(unknownFields.withLock { $0 })
            do throws(HoldfastError) {
                return try await store.answer(
                    ControlMessage("append", JSONFields(members.all + fields), .writes(writes))
                )
            } catch {
                guard error.code == .unknownCommand, !fields.isEmpty else { throw error }
                unknownFields.withLock { $0 += 1 }
            }
        }
    }
}
