internal import HoldfastCore
public import RegionFailover
public import ReplayFormat
public import ReplayStore

extension RaftPlug {
    /// Stands for a C caller's names that no region can have, whose writes are recorded as for any unknown region.
    ///
    /// It becomes part of the replicated state, and so must never change.
    package static let invalidRegion: RegionID = "_invalid-region-name_"

    /// Checks that there is room for writes, before the application proposes the entry that will queue them.
    ///
    /// This is the only backpressure, because a committed write is never refused. The check covers the sizes, the
    /// regions, the limits of their queues, and the disk reserve of every member. It reads only this member's memory,
    /// and never blocks. It reserves nothing, so a queue can exceed its limit by the entries that have passed the check
    /// and have not reached this member yet.
    ///
    /// After each start, the check fails until the plug has opened a session in the log, which keeps new writes from
    /// getting the identities of lost ones. That takes two entries after ``connect(isLeading:readIndex:propose:)``. To
    /// wait for it, configure the regions or make a linearizable read.
    ///
    /// ```swift
    /// // If the check throws, refuse the client's request.
    /// let time = try plug.checkAppend([.put(key, value)], to: ["eu"])
    /// try await engine.propose(.command(Command(key: key, value: value, time: time)))
    /// ```
    ///
    /// - Returns: The time to put into the entry, for ``apply(appending:to:at:time:)``.
    /// - Throws: `HoldfastError`, with `full`, `tooLarge`, `unknownRegion`, `notConfigured`, `invalidConfiguration` if
    ///   `regions` is empty or has duplicates, `illegalTransition` under write-ahead replication, `logUnavailable`
    ///   before the first session or if this member's disk hangs, `closed`, or the reason why the member has stopped. Do
    ///   not propose the entry then.
    @discardableResult
    public func checkAppend(_ writes: [NewWrite], to regions: [RegionID]) throws(HoldfastError) -> Timestamp {
        let stateMachine = replica.stateMachine
        if let failure = stateMachine.failure { throw failure }
        try replica.checkDisk()
        let (state, pending) = engine.applier.appends.usage(beyond: stateMachine.holder)
        guard state.machine != nil else { throw .noDeployment }
        try replica.checkHasSession()
        let now = replica.clock.now.time
        try state.capacity.check(writes, to: regions, after: pending, now: now)
        let added = UInt64(regions.count) * QueueCapacity.Usage(writes).bytes
        try replica.checkRoomForAppend(of: pending.values.reduce(added) { $0 + $1.bytes })
        // The log's time may still have to jump over an outage, which would make the writes expire at once. A wall
        // clock that is ahead only makes them expire late.
        return max(now, Timestamp(milliseconds: replica.clock.source.wallMilliseconds))
    }

    /// Queues writes as the effect of one of the application's own entries.
    ///
    /// Call it where your state machine applies the entry, so that your data and the queues change in one step and in
    /// the order of the log. **Every member must make the same call for the same index**, and at most one call for each
    /// index. An index that was applied already has no effect. After a restart, repeat the calls for all entries after
    /// the last snapshot or after ``durableIndex``, even if your own state has them. A member that notices a
    /// skipped or changed call stops with `logConflict`.
    ///
    /// ```swift
    /// // Every member runs this when the command is committed.
    /// values[command.key] = command.value
    /// try plug.apply(appending: [.put(command.key, command.value)], to: ["eu"], at: index, time: command.time)
    /// ```
    ///
    /// The writes get consecutive identities. They are queued even beyond a limit whose policy is `reject`, so call
    /// ``checkAppend(_:to:)`` before you propose the entry. A write that is too large, or whose region is not
    /// configured, is logged and shown in the health report, and the region is marked as needing a resynchronisation.
    /// The entry's other writes and regions are not affected.
    ///
    /// Like ``apply(_:at:)``, the call returns before the writes are queued, and blocks while 32 MiB are waiting.
    ///
    /// - Parameters:
    ///   - writes: All writes of the entry, in order.
    ///   - regions: The regions that must receive them, in any order.
    ///   - index: The index of the entry in the log; it may be 0 only in a call that queues nothing.
    ///   - time: A time that is stored in the entry, usually the result of ``checkAppend(_:to:)``. Never read a clock
    ///     for it here. The age of the writes counts from this time or from the log's time, whichever is later.
    ///     The sequence numbers jump to this time after a minute without writes, and after any member has opened a
    ///     session, as it does when it is elected or restarted.
    /// - Throws: `HoldfastError`, with `invalidConfiguration` for writes at index 0 or for a second, different call
    ///   with the same index; its writes are not queued. Otherwise `closed`, or the reason why the member has stopped.
    ///   Every snapshot then fails too, so the log keeps the entry for the next start.
    public func apply(
        appending writes: [NewWrite],
        to regions: [RegionID],
        at index: UInt64,
        time: Timestamp
    ) throws(HoldfastError) {
        if let failure = replica.stateMachine.failure { throw failure }
        var entry = LogEntry(index: index, command: [])
        if !writes.isEmpty, !regions.isEmpty {
            guard index > 0 else {
                throw .invalid(field: "index", "Only an empty entry can have the log index 0. Nothing was queued.")
            }
            let append = CommittedAppend(writes, to: regions, time: time)
            entry.command = append.encoded()
            try engine.applier.appends.add(append, as: entry)
        }
        // The leader's delay adds to that of each delivery. A follower is in no hurry, because a read ends its wait.
        engine.applier.queue.enqueue(entry, lingerMilliseconds: replica.isLeading ? 10 : 100)
    }
}
