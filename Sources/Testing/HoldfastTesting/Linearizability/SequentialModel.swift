/// The behaviour of an object that serves one call after another, with which a concurrent history is compared.
///
/// A model is a function: the same state, call and outcome always give the same result. If the object has a choice, the
/// outcome must say what it chose, or the state must stand for all possibilities.
public protocol SequentialModel: Sendable {
    /// Everything that later outcomes depend on.
    ///
    /// The search copies, compares and hashes the state, so keep it small.
    associatedtype State: Hashable & Sendable
    /// The calls on the object.
    associatedtype Call: Hashable & Sendable
    /// The possible answers.
    associatedtype Outcome: Hashable & Sendable
    /// The part of the object that a call concerns; calls on different parts do not depend on each other.
    associatedtype Partition: Hashable & Sendable

    /// The state of each partition before the first call.
    var initial: State { get }

    /// The part of the object that a call concerns.
    ///
    /// A history is linearizable exactly if each of its partitions is. So each partition is searched alone, which is
    /// far cheaper.
    func partition(of call: Call) -> Partition

    /// The state after a call.
    ///
    /// - Parameters:
    ///   - state: The state before the call, which this model made.
    ///   - call: The call.
    ///   - outcome: The answer; nil if it is unknown, so that any answer is allowed. Then return the state in which the
    ///     call took effect, if it could: the search handles the other case.
    /// - Returns: The state after the call; nil if the object cannot give this answer in that state.
    func step(_ state: State, _ call: Call, _ outcome: Outcome?) -> State?

    /// Describes a state for people.
    func describe(_ state: State) -> String
}

extension SequentialModel {
    /// The state as Swift prints it.
    public func describe(_ state: State) -> String { "\(state)" }
}
