internal import ReplayFormat

/// The part of ``StoreCore`` that belongs to one transaction; each transaction begins with a new value.
struct RunningTransaction {
    /// The changes of rows, in their order, for the journal and for readers.
    var changes: [RowChange] = []
    /// The queues that the transaction uses, including those that it removes.
    var touchedQueues: [QueueState] = []
    /// The number of changes that the transaction has made; if it is 0, there is nothing to commit.
    var changeCount = 0

    // These flags say which of the cached rows the commit must write.
    var superblockChanged = false
    var eventsChanged = false
    var retainedChangesAreDirty = false
    var requeuesChanged = false

    /// Whether the transaction commits even without changes.
    var forcesCommit = false
    /// Whether all appends of the transaction together fit within the queue limits, so that their individual capacity
    /// checks can be skipped.
    var hasRoomForAll = false
    /// The failure that aborts the whole transaction, not only the call that caused it; nil if there is none.
    var failure: HoldfastError?
    /// Whether the failed transaction should be retried after a checkpoint.
    var needsCheckpoint = false
}
