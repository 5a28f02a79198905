import Holdfast
import HoldfastPlatform
import HoldfastTextFormats

/// Appends writes that have been in a queue before, and tells the store as much about them as it understands.
final class RequeuedAppend: Sendable {
    /// How many of the fields `requeued` and `moved`, in that order, to omit because an older service rejects them.
    private let unknownFields = Lock(0)
    /// The origin of writes without an identity for a service that cannot record them, and how many it has numbered.
    ///
    /// Releases up to 1.1.0 recognise an old write by an origin of this form.
    private let fallback = (origin: AssignedOrigin.requeued.origin(in: .random(), UInt32(0)), count: Lock<UInt64>(0))

    /// Sends an `append` request with the given `members`, and returns its response.
    func send(_ writes: ControlMessage.Content, _ members: JSONFields, _ requeue: Requeue, to store: StoreAccess)
        async throws(HoldfastError) -> ControlMessage
    {
        var (writes, requeue) = (writes, requeue)
        while true {
            let all = (["moved": requeue.moved, "requeued": requeue.requeued] as JSONFields).all
            let fields = all.dropLast(unknownFields.withLock { $0 })
            if fields.isEmpty, case .new(let new) = writes { writes = .writes(numbered(new)) }
            do throws(HoldfastError) {
                return try await store.respond(to: ControlMessage("append", JSONFields(members.all + fields), writes))
            } catch {
                if error.code == .malformedRequest, case .new(let new) = writes {
                    // Release 1.1.0 knows the field `requeued`, but only for writes with identities, and without times.
                    (writes, requeue) = (.writes(numbered(new)), Requeue())
                } else {
                    guard error.code == .unknownCommand, !fields.isEmpty else { throw error }
                    unknownFields.withLock { $0 += 1 }
                }
            }
        }
    }

    private func numbered(_ writes: [NewWrite]) -> [OutstandingWrite] {
        let first = fallback.count.withLock { count in
            count += UInt64(writes.count)
            return count - UInt64(writes.count) + 1
        }
        return NewWrite.numbered(writes, from: WriteIdentity(origin: fallback.origin, incarnation: 0, sequence: first))
    }
}
