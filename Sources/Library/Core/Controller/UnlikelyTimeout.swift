private import HoldfastPlatform

/// An exact timeout that needs neither a task nor a timer of its own if it is cancelled well before it expires.
///
/// Those would cost several thread switches for each batch or proposal.
package final class UnlikelyTimeout: Sendable {
    private let alarm: SharedTimer.Alarm?
    private let state = Lock<(isCancelled: Bool, sleeper: Task<Void, Never>?)>((false, nil))

    package init(milliseconds: Int64, by time: any TimeSource, onExpiry expire: @escaping @Sendable () -> Void) {
        alarm = time is SystemTime ? SharedTimer.Alarm(after: milliseconds - SharedTimer.tickMilliseconds) : nil
        guard let alarm else {
            sleep(milliseconds, by: time, then: expire)
            return
        }
        let end = time.elapsedMilliseconds + milliseconds
        alarm.set { isDue in if isDue { self.sleep(end - time.elapsedMilliseconds, by: time, then: expire) } }
    }

    package func cancel() {
        alarm?.cancel()
        state.withLock { exchange(&$0, with: (true, nil)).sleeper }?.cancel()
    }

    private func sleep(_ milliseconds: Int64, by time: any TimeSource, then expire: @escaping @Sendable () -> Void) {
        let sleeper = Task.immediate { if (try? await time.sleep(milliseconds: milliseconds)) != nil { expire() } }
        let isCancelled = state.withLock { state in
            state.sleeper = sleeper
            return state.isCancelled
        }
        if isCancelled { sleeper.cancel() }
    }
}
