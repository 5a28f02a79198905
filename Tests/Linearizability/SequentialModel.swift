/// The sequential specification of an object, against which a concurrent history is checked.
///
/// A model must be deterministic: the same state, call and outcome always give the same result. If the object has a
/// choice, either the outcome must reveal it, or the state must represent all the possibilities.
package protocol SequentialModel: Sendable {
    /// The state of one partition of the object, which includes everything that determines the outcomes of later calls.
    ///
    /// The search copies, compares and hashes the state, so keep it small.
    associatedtype State: Hashable & Sendable
    /// A call that a client can make on the object, with its arguments.
    associatedtype Call: Hashable & Sendable
    /// A response that the object can give to a call.
    associatedtype Outcome: Hashable & Sendable
    /// Identifies an independent part of the object, such as one queue; calls on different parts do not interact.
    associatedtype Partition: Hashable & Sendable

    /// The state of each partition before the first call.
    var initial: State { get }

    /// Returns the independent part of the object on which `call` operates.
    ///
    /// A history is linearizable if and only if each of its partitions is, so the checker searches each partition
    /// separately, which is far cheaper.
    func partition(of call: Call) -> Partition

    /// Applies a call to a state, and checks that the observed outcome is possible.
    ///
    /// - Parameters:
    ///   - state: The state before the call, which this model made.
    ///   - call: The call.
    ///   - outcome: The response; nil if it is unknown, in which case any response is allowed. For nil, return the
    ///     state in which the call took effect, if it could have; the search covers the case in which it did not.
    /// - Returns: The state after the call; nil if the object cannot give this response in that state.
    func step(_ state: State, _ call: Call, _ outcome: Outcome?) -> State?

    /// Returns a human-readable description of a state.
    func describe(_ state: State) -> String
}

extension SequentialModel {
    /// Describes the state with Swift's default string interpolation.
    package func describe(_ state: State) -> String { "\(state)" }
}
