/// One call of one client in a history, with its outcome if that is known.
///
/// An operation with an outcome did happen. One without an outcome may have taken effect at any moment after its
/// invocation, even long after its client gave up, or never.
package struct Operation<Call: Hashable & Sendable, Outcome: Hashable & Sendable>: Hashable, Sendable {
    /// The client's number, which is only for display; the search uses the times.
    package let client: Int
    /// The request that the client made, with its arguments.
    package let call: Call
    /// The response; nil if it is unknown.
    package let outcome: Outcome?
    /// The time just before the call, in nanoseconds of the history's clock.
    package let invoked: UInt64
    /// The time just after the response, in nanoseconds of the same clock.
    ///
    /// It is nil if the client got no response. The operation can still have an outcome that was inferred by other
    /// means, for example by ``UnknownAppends``. It may then have taken effect at any moment after ``invoked``.
    package let returned: UInt64?

    /// Creates an operation.
    ///
    /// It traps if `returned` is before `invoked`, or is given without an outcome.
    package init(client: Int, call: Call, outcome: Outcome?, invoked: UInt64, returned: UInt64?) {
        if let returned {
            precondition(invoked <= returned, "an operation was invoked at \(invoked) and returned at \(returned)")
            precondition(outcome != nil, "an operation returned at \(returned) without an outcome")
        }
        self.client = client
        self.call = call
        self.outcome = outcome
        self.invoked = invoked
        self.returned = returned
    }
}

extension Operation: CustomStringConvertible {
    /// One line: the client, the times, the call and the outcome.
    package var description: String {
        let end = returned.map { "\($0)" } ?? "?"
        let result = outcome.map { "\($0)" } ?? "unknown"
        return "client \(client), \(invoked)-\(end): \(call) -> \(result)"
    }
}
