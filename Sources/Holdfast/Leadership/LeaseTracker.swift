private import Platform
package import RegionFailover
internal import ReplayStore
internal import Synchronization

/// What one process of the controller has seen of leases and closings; none of it is stored.
package final class LeaseTracker: Sendable {
    private struct State: Sendable {
        /// The last closing that this process has seen, and when it first did.
        var seen: (epoch: UInt64, number: UInt64, at: Int64)?
        /// The last request of each process of the acting primary.
        var holders: [UInt64: (request: LeaseRequest, at: Int64)] = [:]
    }

    /// How long a failover is left to its caller after the wait, in milliseconds.
    private static let callerMilliseconds: Int64 = 1000

    private let time: any TimeSource
    private let state = Lock(State())
    /// Changes with each promotion of a standalone controller.
    let promotions = QueueSignal()
    /// The number of handovers that this process drives; appends look at the machine only while there is one.
    let handovers = Atomic(0)

    package init(_ time: any TimeSource) { self.time = time }

    /// How long leases can still be valid, by a committed machine; negative once they have ended.
    ///
    /// The wait counts from this process's first sight of the closing: it cannot trust the clock of another one.
    func waitLeft(_ machine: FailoverMachine) -> Int64 {
        guard let number = machine.leases.closing?.number else { return .max }
        return state.withLock { state in
            let now = time.elapsedMilliseconds
            if state.seen.map({ ($0.epoch, $0.number) < (machine.epoch, number) }) ?? true {
                state.seen = (machine.epoch, number, now)
            }
            // The caller's machine can be older than that of another task.
            guard let seen = state.seen, (seen.epoch, seen.number) == (machine.epoch, number) else { return .max }
            return machine.leases.needsClosing ? machine.leases.waitMilliseconds - (now - seen.at) : -1
        }
    }

    /// The step that ends a closing that nobody drives; nil if there is none yet.
    package func overdueStep(_ machine: FailoverMachine, now: Timestamp) -> FailoverCommand? {
        guard let closing = machine.leases.closing else { return nil }
        switch closing.kind {
        case .handover: return now > closing.deadline ? .closing(.withdraw(closing.number)) : nil
        case .failover: return waitLeft(machine) < -Self.callerMilliseconds ? .closing(.finish(closing.number)) : nil
        case .automaticFailover: return waitLeft(machine) < 0 ? .closing(.finish(closing.number)) : nil
        }
    }

    /// Notes a request, and returns the step that confirms a handover once all of the old primary's processes have.
    ///
    /// A process that has been silent for the whole wait is taken for dead.
    func confirmation(by request: LeaseRequest, _ machine: FailoverMachine) -> FailoverCommand? {
        guard request.region == machine.actingPrimary, machine.leases.needsClosing else { return nil }
        let (now, wait) = (time.elapsedMilliseconds, machine.leases.waitMilliseconds)
        return state.withLock { state in
            state.holders = state.holders.filter {
                $0.value.request.region == request.region && now - $0.value.at <= wait
            }
            state.holders[request.process] = (request, now)
            guard let closing = machine.leases.closing, closing.stage == .asking,
                state.holders.values.allSatisfy({ $0.request.drained == closing.number })
            else { return nil }
            return .closing(.advance(closing.number, to: .confirmed))
        }
    }
}
