import Foundation

/// An outbox on SQLite or RocksDB, as a careful service would write it.
///
/// Concurrent callers share a commit. A thread for each region reads its rows, and their deletion joins the next commit
/// without anybody waiting for it.
///
/// `@unchecked`, because the compiler cannot see that `condition` guards `state`.
final class PeerOutbox: Outbox, @unchecked Sendable {
    private struct State {
        /// The last position that has been assigned.
        var staged: UInt64 = 0
        /// The last position that has been committed.
        var durable: UInt64 = 0
        var delivered: [UInt64]
        var waiting: [(last: UInt64, caller: CheckedContinuation<UInt64, any Error>)] = []
        var isCommitting = false
        var isClosed = false
        var failure: PeerError?
    }

    private let store: OutboxStore
    private let job: MainJob
    private let condition = NSCondition()
    private var state: State
    private let writer = DispatchQueue(label: "holdfast.bench.writer")
    private let readers = DispatchGroup()

    private static let batchMax: UInt64 = 256

    /// `isSpaced`: Whether a reader waits 2 ms after a small batch, as Holdfast does.
    init(_ store: OutboxStore, _ job: MainJob, isSpaced: Bool, to arrivals: Arrivals) {
        (self.store, self.job) = (store, job)
        state = State(delivered: Array(repeating: 0, count: job.regions))
        for region in 0..<job.reachableRegions {
            readers.enter()
            Thread.detachNewThread {
                self.deliver(region, isSpaced: isSpaced, to: arrivals)
                self.readers.leave()
            }
        }
    }

    func append(_ first: Int, count: Int) async throws -> UInt64 {
        // A lone caller commits on its own thread, which saves two context switches.
        guard job.callers > 1 else {
            condition.withLock { state.staged += UInt64(count) }
            return try commit()
        }
        return try await withCheckedThrowingContinuation { caller in
            let isFirst = condition.withLock {
                state.staged += UInt64(count)
                state.waiting.append((state.staged, caller))
                return !exchange(&state.isCommitting, with: true)
            }
            if isFirst { writer.async { self.commitForWaitingCallers() } }
        }
    }

    /// Commits everything that is staged, and returns the last position.
    private func commit() throws(PeerError) -> UInt64 {
        let (from, through, delivered) = condition.withLock { (state.durable, state.staged, state.delivered) }
        try store.commit(after: from, through: through, delivered: delivered)
        change { $0.durable = through }
        return through
    }

    private func commitForWaitingCallers() {
        repeat {
            let result = Result { try commit() }
            let through = (try? result.get()) ?? .max
            let done = condition.withLock {
                let done = Array(state.waiting.prefix { $0.last <= through })
                state.waiting.removeFirst(done.count)
                return done
            }
            for (last, caller) in done { caller.resume(with: result.map { _ in last }) }
        } while condition.withLock({
            state.isCommitting = !state.waiting.isEmpty
            return state.isCommitting
        })
    }

    private func deliver(_ region: Int, isSpaced: Bool, to arrivals: Arrivals) {
        while true {
            let count = wait {
                $0.isClosed || $0.durable > $0.delivered[region] ? $0.durable - $0.delivered[region] : nil
            }
            guard count > 0 else { return }
            let batch = min(count, Self.batchMax)
            do {
                try arrivals.receive(in: region) { try store.read(region, count: batch, into: &$0) }
            } catch {
                return change { $0.failure = PeerError(description: "\(error)") }
            }
            condition.withLock { state.delivered[region] += batch }
            if isSpaced, batch < Self.batchMax / 2 { Thread.sleep(forTimeInterval: 0.002) }
        }
    }

    func waitUntilEmpty() async throws {
        // Polling spares the readers a wake-up of all threads after each batch.
        while try !isDelivered() { try await Task.sleep(for: .microseconds(200)) }
        _ = try writer.sync { try commit() }
    }

    private func isDelivered() throws -> Bool {
        try condition.withLock {
            if let failure = state.failure { throw failure }
            return state.delivered.prefix(job.reachableRegions).allSatisfy { $0 == state.durable }
        }
    }

    func close() async {
        change { $0.isClosed = true }
        await withCheckedContinuation { closer in readers.notify(queue: writer) { closer.resume() } }
    }

    private func change(_ body: (inout State) -> Void) {
        condition.withLock { body(&state) }
        condition.broadcast()
    }

    /// Blocks until `body` returns a value.
    private func wait<Value>(_ body: (State) -> Value?) -> Value {
        condition.withLock {
            while true {
                if let value = body(state) { return value }
                condition.wait()
            }
        }
    }
}
