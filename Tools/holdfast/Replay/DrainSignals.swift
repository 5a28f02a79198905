import HoldfastCore
import HoldfastPlatform
import HoldfastTextFormats

/// Signal handling for `drain`, which must report the entries that have left the queue.
///
/// Before the first entry is printed, a signal ends the process immediately. After that, the first signal stops the
/// drain once the printed entries have been removed. A second signal ends the process even if the output is blocked,
/// and the entries that were being printed stay queued. If a removal is in progress, the second signal is deferred
/// until it finishes, so that the report is accurate.
final class DrainSignals: Sendable {
    private struct State {
        var first: CInt?
        var second: CInt?
        var hasPrinted = false
        /// Whether a removal from the queue is in progress.
        var isTaking = false
        var account = DrainProgress()
    }

    private let region: RegionID
    private let state = Lock(State())
    private let signals: Signals

    init(_ region: RegionID) async {
        self.region = region
        signals = await Signals(Interruption.signals)
        // This task runs until the process ends, because the drain can block on its output.
        Task { for await number in signals.numbers { handleSignal(number) } }
    }

    private func handleSignal(_ number: CInt) {
        state.withLock { state in
            guard state.hasPrinted else { System.end(bySignal: number) }
            guard state.first != nil else {
                state.first = number
                return
            }
            state.second = number
            if !state.isTaking { Interruption.end(with: interrupted(number, state)) }
        }
    }

    /// Whether a signal has arrived, after which no more entries are printed.
    var hasCome: Bool { state.withLock { $0.first != nil } }

    /// The drain's progress: how many entries have been removed, and how many are still queued.
    var account: DrainProgress { state.withLock { $0.account } }

    func begin(queued: UInt64) { state.withLock { $0.account.queued = queued } }

    func willPrint(_ positions: ClosedRange<UInt64>) {
        state.withLock { state in
            state.hasPrinted = true
            state.account.printing = positions
        }
    }

    func willRemove() { state.withLock { $0.isTaking = true } }

    func didRemove(_ receipt: AcknowledgeReceipt, through position: UInt64) {
        state.withLock { state in
            state.account.entries += receipt.acknowledged
            state.account.last = position
            state.account.queued = receipt.remaining
            state.account.printing = nil
        }
    }

    /// Records that the removal has succeeded or failed, and exits if a second signal arrived in the meantime.
    func removalEnded() {
        state.withLock { state in
            state.isTaking = false
            if let second = state.second { Interruption.end(with: interrupted(second, state)) }
        }
    }

    /// Throws if a signal has arrived.
    func check() throws {
        if let interrupted = state.withLock({ state in state.first.map { interrupted($0, state) } }) {
            throw interrupted
        }
    }

    private func interrupted(_ number: CInt, _ state: State) -> Interrupted {
        Interrupted(by: number, state.account.sentence, [("region", region.json)] + state.account.members)
    }
}
