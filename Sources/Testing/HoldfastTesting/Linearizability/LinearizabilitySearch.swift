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
        /// No linearization was found; if `isCut` is true, the round's limit pruned branches that may contain one.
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
    /// For each operation, the previous one with the same call and an unknown outcome, if there is one.
    private let alike: [Int?]
    private let places: [Int]
    private let hasOptional: Bool

    private var list: EventList
    private var linearized: LinearizedSet
    private var state: Model.State
    private var stack: [Frame] = []
    private var seen: [Configuration: Int] = [:]
    /// The number of operations of unknown outcome since the last required one.
    private var run = 0
    private var required: Int
    private(set) var steps = 0

    /// The longest order so far, counted in required operations.
    private(set) var best: (order: [Int], state: Model.State)
    private var leastRequired: Int
    /// The number of operations that ``best`` and the stack have in common at their start.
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

    /// Runs rounds of the search until the result is conclusive or the step limit is reached.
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

    /// The kind of operation that the search tries to put next.
    private enum Phase {
        /// Required operations that do not change the state: if one is possible, it can always go first.
        case settling
        /// Other required operations.
        case required
        /// Operations of unknown outcome.
        case optional
    }

    /// Searches once, with at most `runMax` operations of unknown outcome between two required ones.
    ///
    /// The order is empty at the start, and also at the end unless the search finds one.
    private mutating func round(_ runMax: Int) -> Ending {
        var isCut = false
        var phase = Phase.settling
        /// The place of the first required operation that is possible and changes the state.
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
                    step = take(operation, phase, isLimited: runMax < .max)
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
                // An operation that was invoked after the first return cannot come next.
                guard let undone = goBack() else { return .none(isCut: isCut) }
                phase = isOptional(undone) ? .optional : .required
                place = list.after(EventList.call(of: undone))
            }
        }
        return .found
    }

    private enum Step {
        case taken, impossible
        /// The operation is possible, and the next phase tries it again.
        case later
        /// The operation could always go first, but led to no order.
        ///
        /// So no other operation in its place can lead to one.
        case deadEnd
    }

    /// Appends an operation to the order, if the model allows it and it leads to an unvisited configuration.
    private mutating func take(_ operation: Int, _ phase: Phase, isLimited: Bool) -> Step {
        guard let after = ask(state, operation) else { return .impossible }
        let isKept = after == state
        if phase == .settling, !isKept { return .later }
        if phase == .optional, isKept { return .impossible }
        if isIdle(operation, after, isLimited: isLimited) { return isKept ? .deadEnd : .impossible }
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

    /// Whether the last operation, of unknown outcome, makes no difference to the operation that would follow it.
    ///
    /// Then this order need not be searched. A following operation of unknown outcome has the same effect without the
    /// last one. A following required operation could come before the last one, and that order has been tried. ``seen``
    /// finds the second case too, but not in a round with a limit, where the other order would count as a new run.
    private mutating func isIdle(_ operation: Int, _ after: Model.State, isLimited: Bool) -> Bool {
        guard let last = stack.last, isOptional(last.operation), isOptional(operation) || isLimited else {
            return false
        }
        guard let without = ask(last.state, operation) else { return false }
        return isOptional(operation) ? without == after : ask(without, last.operation) == after
    }

    private mutating func ask(_ state: Model.State, _ operation: Int) -> Model.State? {
        steps += 1
        return model.step(state, operations[operation].call, operations[operation].outcome)
    }

    /// Backtracks to the most recent operation that has alternatives, and removes it from the order.
    ///
    /// - Returns: That operation; nil if there is none, and the order is empty.
    private mutating func goBack() -> Int? {
        noteBest()
        while let frame = stack.popLast() {
            shared = min(shared, stack.count)
            linearized.remove(places[frame.operation])
            list.putBack(frame.operation)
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
