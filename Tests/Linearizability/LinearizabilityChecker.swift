/// Checks whether a history of concurrent calls is linearizable.
///
/// A history is linearizable if each call can be assigned a linearization point between its invocation and its return,
/// such that a ``SequentialModel`` that executes the calls in that order produces the same responses.
///
/// ```swift
/// let checker = LinearizabilityChecker(QueueModel())
/// print(checker.check(history).verdict)  // linearizable, or the partition that has no order
/// ```
///
/// The search is that of Wing and Gong ("Testing and verifying concurrent objects", 1993) with the cache of Lowe
/// ("Testing for linearizability", 2017). It searches each partition separately (Horn and Kroening, "Faster
/// linearizability checking via P-compositionality", 2015). Porcupine is a well-known implementation of the same
/// papers, in Go.
///
/// The problem is NP-complete (Gibbons and Korach, 1997), so the search has a budget of steps. Each step evaluates the
/// model once.
///
/// If outcomes contain queue positions, they almost determine the order, and the cost grows with the numbers of
/// operations and clients. For 20,000 operations on one queue with ``QueueModel``, a search took 116,000 steps with 8
/// calls in flight, 248,000 with 16 and 618,000 with 32. It took twice as many if the violation was in one of the last
/// operations.
///
/// Unknown outcomes are more expensive. With 1 % of the outcomes unknown, and after ``UnknownAppends``, a search took
/// 160,000 to 221,000 steps with 8 calls in flight, 481,000 to 896,000 with 16, and 4,000,000 to 9,200,000 with 32. A
/// non-linearizable history with a hundred unknown outcomes often remains undecided, because the search would have to
/// try every subset of them. Avoid unknown outcomes in long histories, and do not treat `undecided` as a success.
package struct LinearizabilityChecker<Model: SequentialModel>: Sendable {
    /// The sequential specification against which histories are checked.
    package let model: Model
    /// The maximum number of search steps for each partition.
    package let stepsMax: Int

    /// Creates a checker.
    ///
    /// - Parameters:
    ///   - model: The model of the object.
    ///   - stepsMax: The maximum number of search steps for each partition. Each step that the model accepts uses about
    ///     100 bytes of memory until the partition has been checked.
    package init(_ model: Model, stepsMax: Int = 10_000_000) {
        precondition(stepsMax > 0, "a search of at most \(stepsMax) steps finds nothing")
        self.model = model
        self.stepsMax = stepsMax
    }

    /// Checks a history.
    ///
    /// - Parameter history: The operations, in any order. Omit operations that were refused for a reason that the model
    ///   does not cover, since they changed nothing.
    /// - Returns: The verdict for all partitions. A violation takes precedence over an undecided partition, and is
    ///   definitive: no linearization exists.
    package func check(_ history: [Operation<Model.Call, Model.Outcome>]) -> LinearizabilityReport {
        var partitions: [Model.Partition: [Int]] = [:]
        var names: [Model.Partition] = []
        for (index, operation) in history.enumerated() {
            let partition = model.partition(of: operation.call)
            if partitions[partition] == nil { names.append(partition) }
            partitions[partition, default: []].append(index)
        }
        var report = LinearizabilityReport(partitions: names.count)
        for name in names {
            let indices = (partitions[name] ?? []).sorted { left, right in
                (history[left].invoked, left) < (history[right].invoked, right)
            }
            var search = LinearizabilitySearch(model, indices.map { history[$0] }, stepsMax: stepsMax)
            let isFound = search.search()
            report.steps += search.steps
            switch isFound {
            case true?: break
            case nil: if report.verdict == .linearizable { report.verdict = .undecided(partition: "\(name)") }
            case false?:
                report.verdict = .violation(violation(in: "\(name)", history, indices, search.best))
                return report
            }
        }
        return report
    }

    /// Describes a violation by the longest valid order of operations that was found, and those that cannot follow it.
    private func violation(
        in partition: String,
        _ history: [Operation<Model.Call, Model.Outcome>],
        _ indices: [Int],
        _ best: (order: [Int], state: Model.State)
    ) -> LinearizabilityViolation {
        let done = Set(best.order)
        let left = indices.indices.filter { !done.contains($0) }
        let end = left.compactMap { history[indices[$0]].returned }.min() ?? .max
        let next = left.filter { history[indices[$0]].invoked <= end }.map { indices[$0] }
        let prefix = best.order.map { indices[$0] }
        let (prefixShown, blockingShown) = (8, 16)
        var lines = ["state: \(model.describe(best.state))", "the last operations linearized:"]
        lines += prefix.isEmpty ? ["  none"] : prefix.suffix(prefixShown).map { "  \(history[$0])" }
        lines.append("none of these can be next:")
        lines += next.prefix(blockingShown).map { "  \(history[$0])" }
        return LinearizabilityViolation(
            partition: partition,
            operations: indices.count,
            prefix: prefix,
            blocking: next,
            detail: lines.joined(separator: "\n")
        )
    }
}

/// The result of a ``LinearizabilityChecker`` for one history.
package struct LinearizabilityReport: Sendable, Hashable {
    /// Whether the history is linearizable, is not, or could not be decided within the step limit.
    package var verdict = LinearizabilityVerdict.linearizable
    /// How many partitions the history has.
    package var partitions: Int
    /// The number of times that the search evaluated the model.
    package var steps = 0
}

/// Whether a history is linearizable.
package enum LinearizabilityVerdict: Sendable, Hashable, CustomStringConvertible {
    /// Every partition has a linearization.
    case linearizable
    /// A partition has no linearization.
    case violation(LinearizabilityViolation)
    /// The search exhausted its budget of steps in a partition, and found no violation in any other.
    case undecided(partition: String)

    /// The verdict as text.
    package var description: String {
        switch self {
        case .linearizable: "linearizable"
        case .violation(let violation): violation.description
        case .undecided(let partition): "partition \(partition): undecided, the step limit was reached"
        }
    }
}

/// A partition of a history that has no linearization.
package struct LinearizabilityViolation: Sendable, Hashable, CustomStringConvertible {
    /// The name of the partition.
    package var partition: String
    /// The number of operations in the partition.
    package var operations: Int
    /// The longest linearizable prefix that was found, as indices into the history.
    ///
    /// When the search compares the lengths of prefixes, it counts only operations with a known outcome.
    package var prefix: [Int]
    /// The operations that were candidates to follow the prefix but cannot, as indices into the history.
    package var blocking: [Int]
    /// The state after the prefix, its last operations, and the operations that cannot follow it, one per line.
    package var detail: String

    /// The partition, the length of the prefix, and ``detail``.
    package var description: String {
        "partition \(partition): only \(prefix.count) of \(operations) operations can be linearized\n\(detail)"
    }
}
