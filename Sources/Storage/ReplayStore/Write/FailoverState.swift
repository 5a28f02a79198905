internal import HoldfastPlatform
package import RegionFailover
private import ReplayFormat

/// The clocks of a standalone store; a replica's store gets its time from the log.
package protocol ControllerTime: AnyObject, Sendable {
    /// The controller's current time, which can differ from the wall clock.
    var now: Timestamp { get }
    /// The time of the machine's wall clock.
    var wall: Timestamp { get }
}

/// The in-memory copies of a store's failover state machine.
///
/// `working` includes the changes of the current transaction. `committed` is the durable state, from which queries for
/// roles and states are served. A heartbeat that causes no state transition is applied to both without a transaction.
package final class FailoverState: Sendable {
    private struct Machines: Sendable {
        var working: FailoverMachine
        var committed: FailoverMachine
        /// Whether the state machine may differ from its stored rows in anything other than its current time.
        var hasChanged = true
        /// The state machine as it is stored in the table `controller`; nil if it has not been stored yet.
        var stored: FailoverMachine.Snapshot?
        /// The snapshot that the current transaction is writing, which becomes `stored` if it commits.
        var storing: FailoverMachine.Snapshot?
    }

    private let machines: Lock<Machines>
    private let time: (any ControllerTime)?

    /// Initialises both copies of the state machine from `machine`, the state that was loaded from the disk.
    ///
    /// `stored`: The state in the store's rows; nil for a store without rows.
    /// `time`: The clocks of a standalone store; nil for a replica's store, which gets its time from the log.
    package init(_ machine: FailoverMachine, stored: FailoverMachine.Snapshot?, time: (any ControllerTime)?) {
        machines = Lock(Machines(working: machine, committed: machine, stored: stored))
        self.time = time
    }

    /// The machine as of the last commit, with the heartbeats that came after it.
    package var committed: FailoverMachine { machines.withLock { $0.committed } }

    /// The machine with the changes of the running transaction.
    package var working: FailoverMachine { machines.withLock { $0.working } }

    /// The milliseconds since the times of the regions' last heartbeats were stored.
    package func millisecondsSinceStored(now: Timestamp) -> Int64 {
        machines.withLock { now.milliseconds(since: $0.stored?.time ?? now) }
    }

    /// Records a sign of life in memory; returns false if it would cause a state transition, which needs a transaction.
    package func recordInMemory(_ contact: FailoverMachine.Contact, from region: RegionID) throws(HoldfastError) -> Bool
    {
        try withMachines { (machines, now) throws(FailoverError) in
            guard try !machines.working.needsCommit(contact, from: region),
                try !machines.committed.needsCommit(contact, from: region)
            else { return false }
            machines.hasChanged = true
            _ = try machines.working.record(contact, from: region, now: now)
            _ = try machines.committed.record(contact, from: region, now: now)
            return true
        }
    }

    /// Runs one step of the failure detector in memory; returns false if it may cause a state transition, which needs a
    /// transaction.
    package func tickInMemory() throws(HoldfastError) -> Bool {
        try withMachines { (machines, now) throws(FailoverError) in
            guard machines.working == machines.committed else { return false }
            var next = machines.working
            guard next.tick(now: now).isEmpty else { return false }
            machines.hasChanged = true
            machines.working = next
            machines.committed = next
            return true
        }
    }

    /// Runs a command on the working copy of the machine; an error changes nothing.
    package func decide<Value: Sendable>(
        _ body: (inout FailoverMachine) throws(FailoverError) -> Value
    ) throws(HoldfastError) -> Value {
        try withMachines { (machines, _) throws(FailoverError) in
            machines.hasChanged = true
            return try body(&machines.working)
        }
    }

    private func withMachines<Value: Sendable>(
        _ body: (inout Machines, _ now: Timestamp) throws(FailoverError) -> Value
    ) throws(HoldfastError) -> Value {
        do throws(FailoverError) {
            // Read the time inside the lock, since the clock can be set back.
            return try machines.withLock { (machines) throws(FailoverError) in
                try body(&machines, time?.now ?? machines.working.time)
            }
        } catch {
            throw HoldfastError(error)
        }
    }

    // MARK: Transactions

    /// How far the stored time may lag, in milliseconds, if nothing else in the state machine changes.
    ///
    /// Storing the time dirties an extra page, which costs more than storing a single write.
    package static let behindMilliseconds: Int64 = 100

    /// Adds the machine's changed rows to a transaction that is about to commit.
    ///
    /// They usually include the time, so that the store still knows after a crash how long each region has been silent.
    func store(_ transaction: inout StoreTransaction) throws(HoldfastError) {
        let isTouched = transaction.core.running.forcesCommit
        let (now, rows) = machines.withLock {
            machines -> (Timestamp?, (FailoverMachine.Snapshot, FailoverMachine.Snapshot?)?) in
            let now = time?.now
            if let now {
                machines.working.advance(to: now)
                if !isTouched, !machines.hasChanged, let stored = machines.stored?.time,
                    machines.working.time.milliseconds(since: stored) < Self.behindMilliseconds
                {
                    return (now, nil)
                }
            }
            let snapshot = machines.working.snapshot
            machines.storing = snapshot
            machines.hasChanged = false
            return (now, (snapshot, machines.stored))
        }
        if let time, let now { transaction.recordClockLag(wall: time.wall, now: now) }
        if let (snapshot, stored) = rows { try MachineRows.store(snapshot, over: stored, &transaction) }
    }

    /// Publishes the working copy of the state machine after a commit, or rolls it back after an abort.
    func endTransaction(committed: Bool) {
        machines.withLock { machines in
            if committed, !machines.hasChanged, case nil = machines.storing {
                // Only the time has changed, so advance it instead of copying the whole state machine.
                machines.committed.advance(to: machines.working.time)
                return
            }
            if committed {
                machines.committed = machines.working
                if let storing = machines.storing { machines.stored = storing }
            } else {
                machines.working = machines.committed
                machines.hasChanged = true
            }
            machines.storing = nil
        }
    }
}
