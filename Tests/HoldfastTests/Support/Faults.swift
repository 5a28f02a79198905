import Dispatch
import Holdfast
import HoldfastPlatform
import HoldfastTesting
import ReplayFormat
import Synchronization
import TestSupport

@testable import HoldfastCore
@testable import ReplayStore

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
