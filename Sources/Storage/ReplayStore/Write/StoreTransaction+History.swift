private import HoldfastPlatform
package import RegionFailover
package import ReplayFormat

/// The writer's view of the history of failover events.
struct EventHistory {
    /// The maximum number of events in the table `history`.
    var capacity = 0
    /// The number of the next event.
    var nextNumber: UInt64 = 1
    /// The number of events in the table.
    var count: UInt64 = 0
    /// The latest changes of the acting primary, of regions' states and of the configuration, which are kept longer.
    var retained = RetainedChanges()
}

extension StoreTransaction {
    /// Adds events to the history, and removes the oldest ones beyond its capacity.
    ///
    /// Changes of the acting primary, of states and of the configuration are also kept in the superblock, for longer.
    package mutating func record(_ events: [FailoverEvent]) throws(HoldfastError) {
        guard !events.isEmpty else { return }
        core.running.changeCount += 1
        core.running.eventsChanged = true
        for event in events {
            let number = core.history.nextNumber
            core.history.nextNumber &+= 1
            guard core.history.capacity > 0 else { continue }
            if core.history.retained.add(event, number: number) { core.running.retainedChangesAreDirty = true }
            let key = Key.number(number)
            try put(EventRow.encoded(event), key: key, in: .history)
            FaultPoint.reach(.event)
            core.history.count += 1
        }
        try trimHistory()
    }

    /// Deletes the oldest events until the history is within its capacity.
    package mutating func trimHistory() throws(HoldfastError) {
        while core.history.count > UInt64(max(0, core.history.capacity)) {
            try delete(Key.number(core.history.nextNumber &- core.history.count), in: .history)
            core.history.count -= 1
        }
    }

    /// Records who caused the last change of the primary among `events`, if there is one.
    package mutating func attribute(_ events: [FailoverEvent], to cause: LeadCause) {
        guard core.history.capacity > 0, let epoch = events.lazy.compactMap(\.lead).last?.epoch else { return }
        core.history.retained.causes.add(cause, epoch: epoch)
        core.running.retainedChangesAreDirty = true
    }
}
