import TestSupport
import Testing

@testable import ReplayStore

@Suite("The requests for which a transaction waits", .throttled) struct GroupCommitTests {
    @Test(
        "a transaction waits for the last one's callers beside those that have missed it, unless there was only one",
        arguments: [(resumed: 10, late: 6, size: 16), (resumed: 10, late: 0, size: 10), (resumed: 1, late: 1, size: 1)]
    )
    func size(resumed: Int, late: Int, size: Int) {
        let request = GroupCommit.Control(run: { _ in nil }, complete: { _ in })
        var staged = GroupCommit.Staged()
        // The first of several callers is back before the transaction has finished.
        staged.controls = Array(repeating: request, count: late + (resumed > 1 ? 1 : 0))
        staged.transactionFinished(.init(expectedCallers: resumed, lateRequests: late, lingerDeadline: .max))
        for _ in 0...resumed {
            if case .run(let batch) = staged.nextWriterStep() {
                #expect(batch.controls.count == size)
                return
            }
            staged.controls.append(request)
        }
        Issue.record("No transaction has begun.")
    }
}
