import Dispatch
import Holdfast
import HoldfastPlatform
import HoldfastTesting
import ReplayFormat
import Synchronization
import TestSupport

@testable import HoldfastCore
@testable import ReplayStore

/// A clock that a test moves forward from one read of a replay service to the next.
///
/// Between two reads a service sleeps 250 ms at most. Longer sleeps are timeouts of sends.
final class SteppedTime: TimeSource {
    let manual = ManualTime(wallMilliseconds: 1_000_000)
    private let napping = Atomic(0)
    private let napMillisecondsMax: Int64

    /// `napMillisecondsMax`: A longer sleep is taken for the timeout of a send that is under way.
    init(napMillisecondsMax: Int64 = 250) { self.napMillisecondsMax = napMillisecondsMax }

    var wallMilliseconds: Int64 { manual.wallMilliseconds }
    var elapsedMilliseconds: Int64 { manual.elapsedMilliseconds }

    func sleep(milliseconds: Int64) async throws {
        let isNap = milliseconds > 0 && milliseconds <= napMillisecondsMax
        if isNap { napping.add(1, ordering: .acquiringAndReleasing) }
        defer { if isNap { napping.subtract(1, ordering: .acquiringAndReleasing) } }
        try await manual.sleep(milliseconds: milliseconds)
    }

    /// Moves the time forward, one sleep after the other, until a condition holds.
    ///
    /// The time moves only while all `tasks` of the service sleep, and no send is under way.
    func advance(tasks: Int = 1, until isSo: () async throws -> Bool) async throws {
        try await until(isSo) {
            // A task that was woken, but has not continued yet, does not count as sleeping.
            if napping.load(ordering: .acquiring) == tasks, manual.sleepers == tasks { manual.advanceToNextSleeper() }
        }
    }
}

/// Blocks the writer thread of a store in a transaction.
final class WriterHold: Sendable {
    private let gate = DispatchSemaphore(value: 0)
    private let isHeld = Atomic(false)

    /// Queues the transaction that blocks the thread.
    ///
    /// After its release it fails with `failure`, if there is one, and so does every other call in it.
    @discardableResult
    func begin(_ controller: RegionFailoverController, failingWith failure: HoldfastError? = nil) -> Task<Void, Never> {
        Task {
            try? await controller.store.transact { (transaction) throws(HoldfastError) in
                self.isHeld.store(true, ordering: .releasing)
                self.gate.wait()
                guard let failure else { return }
                transaction.core.running.failure = failure
                throw failure
            }
        }
    }

    /// Returns when the thread is blocked.
    func held() async throws { try await until { isHeld.load(ordering: .acquiring) } }

    func letGo() { gate.signal() }
}

extension RegionFailoverController {
    /// The number of appends, and of other calls, that wait for the writer thread.
    var staged: (appends: Int, controls: Int) {
        store.groupCommit.staged.withLock { ($0.appends.count, $0.controls.count) }
    }

    /// Poisons the store: a transaction fails, and the state on the disk cannot be read again.
    func poison() async throws {
        try await store.transact { (transaction) throws(HoldfastError) in
            let key = Key.controller(ControllerRows.Name.limits.rawValue)
            try transaction.put([255], key: key, in: .controller)
        }
        let failure = HoldfastError(code: .ioFailed, message: "a test")
        try? await store.transact { (transaction) throws(HoldfastError) in
            transaction.core.running.failure = failure
            throw failure
        }
    }
}
