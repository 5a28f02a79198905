/// Searches for a linearization of one partition's operations.
///
/// Operations with a known outcome are required, and must appear in the linearization. Those with an unknown outcome
/// are optional. The search is an iterative depth-first search with backtracking. It prunes the following branches,
/// none of which can contain the only linearization:
///
/// - a set of operations and a state that it has already visited (Lowe 2017);
/// - the alternatives to a required operation that is possible and does not change the state, since that operation can
///   always go first;
/// - an operation of unknown outcome that changes nothing, or only what the next operation changes as well;
/// - of several operations with equal calls and unknown outcomes, all but the one that was invoked first.
///
/// Optional operations have too many subsets to try, and a linearizable history rarely needs several of them in a row.
/// The search therefore tries them last, and uses iterative deepening: the first round allows at most one between two
/// required operations, and later rounds allow two, four and finally any number.
struct LinearizabilitySearch<Model: SequentialModel> {
    typealias Entry = Operation<Model.Call, Model.Outcome>

    enum Ending: Equatable {
        case found
        /// No linearization was found.
        ///
        /// If `isCut` is true, one may still exist, because the limit on consecutive operations of unknown outcome
        /// pruned some branches.
        case none(isCut: Bool)
        case stepLimitReached
    }

    private struct Configuration: Hashable {
        var linearized: [UInt64]
        var state: Model.State
    }

    /// An operation on the search stack, with the values of `state` and `run` to restore when backtracking.
    private struct Frame {
        var operation: Int
        var state: Model.State
        var run: Int
        /// Whether backtracking can skip the alternatives to this operation, because it did not change the state.
        var isSettled: Bool
    }

    private let model: Model
    private let operations: [Entry]
    private let stepsMax: Int
    /// For each operation of unknown outcome, the index of the previous such operation with an equal call, if any.
    private let alike: [Int?]
    private let places: [Int]
    private let hasOptional: Bool

    private var list: EventList
    private var linearized: LinearizedSet
    private var state: Model.State
    private var stack: [Frame] = []
    private var seen: [Configuration: Int] = [:]
    /// The number of consecutive operations of unknown outcome at the end of the current order.
    ///
    /// It stays 0 in a round that does not limit that number.
    private var run = 0
    private var required: Int
    private(set) var steps = 0

    /// The valid order with the most operations of known outcome that was found so far, and the state after it.
    private(set) var best: (order: [Int], state: Model.State)
    private var leastRequired: Int
    /// The length of the common prefix of ``best`` and the stack, which need not be copied when ``best`` is updated.
    private var shared = 0

    /// Creates a search; the operations must be in the order of their invocation.
    init(_ model: Model, _ operations: [Entry], stepsMax: Int) {
        self.model = model
        self.operations = operations
        self.stepsMax = stepsMax
        state = model.initial
        best = ([], model.initial)
        let open = operations.count { $0.returned == nil }
        linearized = LinearizedSet(open: open, closed: operations.count - open)
        var places: [Int] = []
        var alike: [Int?] = []
        var last: [Model.Call: Int] = [:]
        var numbers = (open: 0, closed: 0)
        for (index, operation) in operations.enumerated() {
            alike.append(operation.outcome == nil ? last.updateValue(index, forKey: operation.call) : nil)
            if operation.returned == nil {
                places.append(linearized.open(numbers.open))
                numbers.open += 1
            } else {
                places.append(linearized.closed(numbers.closed))
                numbers.closed += 1
            }
        }
        self.places = places
        self.alike = alike
        required = operations.count { $0.outcome != nil }
        leastRequired = required
        hasOptional = required < operations.count
        list = EventList(
            invoked: operations.map(\.invoked),
            returned: operations.map { $0.outcome == nil ? nil : $0.returned ?? .max }
        )
    }

    /// Repeats the search with a rising limit on consecutive operations of unknown outcome, until it is conclusive.
    ///
    /// - Returns: Whether there is a linearization; nil if the step limit was reached.
    mutating func search() -> Bool? {
        for runMax in hasOptional ? [1, 2, 4, .max] : [.max] {
            switch round(runMax) {
            case .found: return true
            case .none(isCut: false): return false
            case .none(isCut: true): seen = [:]
            case .stepLimitReached: return nil
            }
        }
        return false
    }

    /// The kind of operation that the search currently tries to append to the order.
    private enum Phase {
        /// Operations of known outcome that do not change the state; if the model allows one, it can always go first.
        case settling
        /// Operations of known outcome that change the state.
        case required
        /// Operations of unknown outcome.
        case optional
    }

    /// Runs one depth-first search, which allows at most `runMax` consecutive operations of unknown outcome.
    ///
    /// The stack must be empty on entry. It is empty again on return if the result is `none`.
    private mutating func round(_ runMax: Int) -> Ending {
        var isCut = false
        var phase = Phase.settling
        /// The event list index of the first allowed operation that changes the state, where the `required` phase
        /// starts.
        var possible: Int?
        var place = list.first
        while required > 0 {
            let operation = EventList.invocation(at: place)
            var step = Step.impossible
            if let operation, isOptional(operation) == (phase == .optional), !hasPendingTwin(operation) {
                // Trying one operation evaluates the model up to three times.
                guard steps + 3 <= stepsMax else { return .stepLimitReached }
                if phase == .optional, run >= runMax {
                    isCut = true
                } else {
                    step = linearize(operation, phase, isLimited: runMax < .max)
                }
            }
            switch (step, operation) {
            case (.taken, _):
                phase = .settling
                possible = nil
                place = list.first
            case (.later, _):
                possible = possible ?? place
                place = list.after(place)
            case (.impossible, _?): place = list.after(place)
            case (.impossible, nil) where phase == .settling && possible != nil:
                phase = .required
                place = possible ?? list.first
            case (.impossible, nil) where phase != .optional && hasOptional:
                phase = .optional
                place = list.first
            case (.impossible, nil), (.deadEnd, _):
                // Backtrack, because this is a dead end or the scan has reached the first return in the event list. An
                // operation that was invoked after that return cannot come next.
                guard let undone = backtrack() else { return .none(isCut: isCut) }
                phase = isOptional(undone) ? .optional : .required
                place = list.after(EventList.call(of: undone))
            }
        }
        return .found
    }

    private enum Step {
        case taken, impossible
        /// The model allows the operation, but it changes the state, so it is deferred to the `required` phase.
        case later
        /// The operation does not change the state, so it could always go first, but it leads to no linearization.
        ///
        /// No other operation can then lead to one from this point either, so the search backtracks.
        case deadEnd
    }

    /// Appends an operation to the order, if the model allows it and it leads to an unvisited configuration.
    ///
    /// A configuration is a set of linearized operations together with the resulting state of the model.
    private mutating func linearize(_ operation: Int, _ phase: Phase, isLimited: Bool) -> Step {
        guard let after = stepModel(state, operation) else { return .impossible }
        let isKept = after == state
        if phase == .settling, !isKept { return .later }
        if phase == .optional, isKept { return .impossible }
        if isRedundant(operation, after, isLimited: isLimited) { return isKept ? .deadEnd : .impossible }
        linearized.insert(places[operation])
        let runAfter = phase == .optional && isLimited ? run + 1 : 0
        let configuration = Configuration(linearized: linearized.key, state: after)
        if let known = seen[configuration], known <= runAfter {
            linearized.remove(places[operation])
            return isKept ? .deadEnd : .impossible
        }
        seen[configuration] = runAfter
        stack.append(Frame(operation: operation, state: state, run: run, isSettled: isKept))
        list.lift(operation)
        state = after
        run = runAfter
        if phase != .optional { required -= 1 }
        return .taken
    }

    /// Whether the search can skip `operation` because the operation before it, of unknown outcome, makes no
    /// difference.
    ///
    /// Let U be that operation, which is on top of the stack. If `operation` also has an unknown outcome, it is skipped
    /// if it gives the same state without U. If it has a known outcome, it is skipped if running it before U gives the
    /// same state, because that order has already been tried. The ``seen`` cache detects the second case too, but not
    /// in a round that limits consecutive operations of unknown outcome, because the two orders then end with different
    /// values of `run`.
    private mutating func isRedundant(_ operation: Int, _ after: Model.State, isLimited: Bool) -> Bool {
        guard let last = stack.last, isOptional(last.operation), isOptional(operation) || isLimited else {
            return false
        }
        guard let without = stepModel(last.state, operation) else { return false }
        return isOptional(operation) ? without == after : stepModel(without, last.operation) == after
    }

    private mutating func stepModel(_ state: Model.State, _ operation: Int) -> Model.State? {
        steps += 1
        return model.step(state, operations[operation].call, operations[operation].outcome)
    }

    /// Backtracks to the most recent operation that has alternatives, and removes it from the order.
    ///
    /// - Returns: That operation; nil if there is none, and the order is empty.
    private mutating func backtrack() -> Int? {
        noteBest()
        while let frame = stack.popLast() {
            shared = min(shared, stack.count)
            linearized.remove(places[frame.operation])
            list.unlift(frame.operation)
            state = frame.state
            run = frame.run
            if !isOptional(frame.operation) { required += 1 }
            if !frame.isSettled { return frame.operation }
        }
        return nil
    }

    private mutating func noteBest() {
        guard required < leastRequired else { return }
        leastRequired = required
        best.order.removeLast(best.order.count - shared)
        best.order += stack[shared...].map(\.operation)
        best.state = state
        shared = stack.count
    }

    private func isOptional(_ operation: Int) -> Bool { operations[operation].outcome == nil }

    private func hasPendingTwin(_ operation: Int) -> Bool {
        guard let before = alike[operation] else { return false }
        return !linearized.contains(places[before])
    }
}
