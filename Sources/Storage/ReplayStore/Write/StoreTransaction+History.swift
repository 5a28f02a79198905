private import HoldfastPlatform
package import RegionFailover
package import ReplayFormat

// The history of failover events.

extension StoreTransaction {
    /// Adds events to the history, and removes the oldest ones beyond its capacity.
    ///
    /// Changes of the acting primary, of states and of the configuration are also kept in the superblock, for longer.
    package mutating func record(_ events: [FailoverEvent]) throws(HoldfastError) {
        guard !events.isEmpty else { return }
        core.running.changeCount += 1
        core.running.eventsChanged = true
        for event in events {
            let number = core.nextEvent
            core.nextEvent &+= 1
            guard core.historyCapacity > 0 else { continue }
            if core.retainedChanges.add(event, number: number) { core.running.retainedChangesAreDirty = true }
            let key = Key.number(number)
            try put(EventRow.encoded(event), key: key, in: .history)
            FaultPoint.reach(.event)
            core.historyCount += 1
        }
        try trimHistory()
    }

    /// Deletes the oldest events until the history is within its capacity.
    package mutating func trimHistory() throws(HoldfastError) {
        while core.historyCount > UInt64(max(0, core.historyCapacity)) {
            try delete(Key.number(core.nextEvent &- core.historyCount), in: .history)
            core.historyCount -= 1
        }
    }

    /// Records who caused the last change of the primary among `events`, if there is one.
    package mutating func attribute(_ events: [FailoverEvent], to cause: LeadCause) {
        guard core.historyCapacity > 0, let epoch = events.lazy.compactMap(\.lead).last?.epoch else { return }
        core.retainedChanges.causes.add(cause, epoch: epoch)
        core.running.retainedChangesAreDirty = true
    }
}
