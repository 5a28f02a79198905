internal import ReplayStore

extension ReplicatedDatabase {
    /// The response to a request from another region or from the store.
    public struct Response: Sendable, Hashable {
        /// The HTTP status.
        public let status: Int
        /// The body, which is plain text.
        public let body: [UInt8]
    }

    /// Handles the body of a `POST` to either route between the regions, `/writes` or `/link`.
    ///
    /// A body can be up to 32 MiB long.
    public func respond(to body: some Sequence<UInt8>, from caller: Caller) async -> Response {
        if let refusal = caller.refusal { return Response(status: 401, body: Array(refusal.utf8)) }
        let message = Array(body)
        // A link reports errors with status 200, which a sink would take for a delivery. So everything that is not
        // certainly from a link goes to `receive`.
        if ControlMessage.linkKinds.contains(where: { message.starts(with: "\($0) ".utf8) }) {
            return Response(status: 200, body: await answer(message))
        }
        // Until a store that has just started has read its log, it takes any other response to a probe for a heartbeat.
        if message.isEmpty, let failure = databaseFailure { return Response(status: 503, body: Array(failure.utf8)) }
        do {
            return Response(status: 200, body: try await receive(message, from: caller))
        } catch {
            return Response(status: 500, body: Array("\(error)".utf8))
        }
    }
}

extension Error {
    /// The HTTP status with which to answer a client after ``ReplicatedDatabase`` has thrown this error for its write.
    ///
    /// It is 409 if the request was rejected, 400 if it is invalid, and 503 if the client should repeat it with the same
    /// ID, in any region.
    public var submitStatus: Int {
        guard let error = self as? HoldfastError else { return self is CancellationError ? 503 : 409 }
        return error.code == .tooLarge || error.code == .invalidConfiguration ? 400 : 503
    }
}
