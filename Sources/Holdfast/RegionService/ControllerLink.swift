internal import RegionFailover
internal import ReplayFormat
internal import ReplayStore
internal import TextFormats

/// The way from a region to a controller in another process.
///
/// `HTTPLink` of the product `HoldfastHTTP` is one.
public protocol ControllerLink: Sendable {
    /// Brings a message to ``RegionService/answer(_:)`` in the region with the store, and returns that very answer.
    ///
    /// It must throw if no answer comes in some seconds, and soon after its task is cancelled. The caller repeats the
    /// message, which does no harm.
    func send(_ message: [UInt8]) async throws -> [UInt8]
}

// The messages are those of the control socket, without the length in front.

extension ControllerLink {
    func lease(_ request: LeaseRequest) async throws -> Lease {
        try await ask(ControlMessage("lease", request.members)).read(Lease.init)
    }

    func append(_ writes: [OutstandingWrite], to regions: [RegionID]) async throws {
        let answer = try await ask(ControlMessage("append", ["regions": regions], .writes(writes)))
        // An outbox deletes its writes after this, so the "ok" of some other server must not count.
        guard (try? answer.members.required("queued")) == true else {
            throw RegionUnavailable("the answer is not that of a controller: check the link's address")
        }
    }

    private func ask(_ request: ControlMessage) async throws -> ControlMessage {
        let answer = try ControlMessage(decoding: try await send(request.linked)[...])
        guard answer.kind != "error" else { throw try answer.read(HoldfastError.init) }
        return answer
    }
}

extension ControlTarget {
    /// Answers the message of a ``ControllerLink``, which cannot do what operators do.
    package func answer(linked message: [UInt8]) async -> [UInt8] {
        do throws(HoldfastError) {
            let request = try ControlMessage(decoding: message[...])
            guard request.kind == "lease" || request.kind == "append" else {
                throw .malformed("a link takes only 'lease' and 'append'")
            }
            let answer = try await ControlSession(by: "a link") { self }.answer(request) { _ in }
            // The receipts for many regions would be longer than a link reads.
            return (request.kind == "append" ? ControlMessage("ok", ["queued": true]) : answer).linked
        } catch {
            return ControlMessage(error).linked
        }
    }
}

extension ControlMessage {
    var linked: [UInt8] { Array(encoded()[4...]) }
}
