internal import HoldfastPlatform
internal import RegionFailover
private import Synchronization

/// One attempt of several waiting appends, which share a group commit and keep their order.
///
/// Each append is encoded on its own task, so they become ready in any order. The round collects them, and stages them
/// together once the last one is there. When the transaction finds no room for one of them in a queue, it gives none to
/// the later ones either, so that small appends cannot starve a large one.
package final class AppendRound: Sendable {
    /// The place of one append in a round.
    ///
    /// The other appends wait until it has been passed to the store's `append`, or has been released.
    package final class Turn: Sendable {
        private let round: AppendRound
        private let index: Int
        private let outsideRefusal: HoldfastError?

        /// `outsideRefusal` is the error of an earlier append that waits outside the round; nil if there is none.
        package init(_ index: Int, of round: AppendRound, behind outsideRefusal: HoldfastError?) {
            self.round = round
            self.index = index
            self.outsideRefusal = outsideRefusal
        }

        /// Lets the round proceed without this append; does nothing if the append has been submitted.
        package func release() { round.collect(nil, at: index) }

        func submit(_ call: AppendCall, _ task: WaitingTask<GroupCommit.Completion>) {
            round.collect((call, task), at: index)
        }

        /// The error of an earlier append that still waits for room in the store, or in one of these regions' queues.
        func earlierRefusal(in regions: [RegionID]) -> HoldfastError? {
            if let outsideRefusal { return outsideRefusal }
            return round.state.withLock { state in
                // A transaction can run twice, so the list may already have the errors of later appends.
                state.refusals.first { $0.index < index && $0.error.region.map(regions.contains) ?? true }?.error
            }
        }

        /// Records that this append has found no room.
        func recordRefusal(_ error: HoldfastError) { round.state.withLock { $0.refusals.append((index, error)) } }
    }

    private typealias Submission = (call: AppendCall, task: WaitingTask<GroupCommit.Completion>)

    private struct State: Sendable {
        /// The turns that have been neither submitted nor released.
        var missing: Set<Int>
        var submissions: [Submission?]
        var refusals: [(index: Int, error: HoldfastError)] = []
    }

    private let store: ReplayStore
    private let state: Lock<State>

    /// Creates a round whose turns have the indices `0..<count`.
    package init(count: Int, in store: ReplayStore) {
        self.store = store
        state = Lock(State(missing: Set(0..<count), submissions: Array(repeating: nil, count: count)))
    }

    private func collect(_ submission: Submission?, at index: Int) {
        let ready = state.withLock { state -> [Submission] in
            guard state.missing.remove(index) != nil else { return [] }
            state.submissions[index] = submission
            return state.missing.isEmpty ? exchange(&state.submissions, with: []).compactMap { $0 } : []
        }
        guard !ready.isEmpty else { return }
        let error = store.groupCommit.submit(bytes: ready.reduce(0) { $0 + $1.call.bytes }) { staged in
            for (call, task) in ready { staged.appends.add(call, task) }
        }
        for (call, task) in ready {
            if let error { task.wake(with: GroupCommit.Completion(outcome: .refused(error))) }
            // If the task was cancelled before `submit`, its cancellation handler found no call to remove.
            if call.isCancelled.load(ordering: .acquiring) { store.cancel(call) }
        }
    }
}
