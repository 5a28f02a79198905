internal import HoldfastLMDB
package import ReplayFormat

/// The committed state that the writer publishes to readers on other threads.
///
/// A reader begins an LMDB read transaction and then gets the memtable that belongs to that commit from
/// ``memtable(above:)``. Together they form a consistent snapshot. The catalog never contains uncommitted changes.
package struct StoreCatalog: Sendable {
    /// The open databases.
    private(set) var databases: [Table: Database] = [:]
    /// The number of the last checkpoint.
    private(set) var checkpoint: UInt64 = 0
    /// The changes since the last checkpoint, except those still in `unappliedChanges`.
    ///
    /// `nextMemtable` holds only the changes since the background checkpoint began, and is nil if none is in progress.
    private var memtable: Memtable
    private var nextMemtable: Memtable?
    /// The latest committed changes, which are applied to the memtables lazily, when a reader asks for them.
    ///
    /// A memtable is copy-on-write, so the first change after sharing it makes a partial copy. Publishing the writer's
    /// memtable after every transaction would spend a tenth of the transaction's time on that copy.
    private var unappliedChanges: [RowChange] = []
    package var store: StoreID
    /// The fencing epoch.
    var epoch: UInt64 = 0
    /// The writer's superblock, which saves each read from decoding it; nil if the rows may differ from it.
    ///
    /// Its `journal` can belong to another checkpoint than the rows, because the writer sets it when a background
    /// checkpoint begins. A reader of an open store uses it only as a lower bound of the last transaction.
    var superblock: Superblock?

    init(databases: [Table: Database] = [:], checkpoint: UInt64 = 0, memtable: Memtable = Memtable(), store: StoreID) {
        self.databases = databases
        self.checkpoint = checkpoint
        self.memtable = memtable
        self.store = store
    }

    /// The maximum number of changes in `unappliedChanges`, so that a reader can apply them quickly.
    private static let unappliedChangesMax = 1024

    /// Publishes the changes of a committed transaction.
    ///
    /// `memtables` supplies the writer's memtables, which already include these changes. They replace the catalog's
    /// once `unappliedChanges` is full.
    mutating func add(_ changes: [RowChange], to memtables: @autoclosure () -> (Memtable, Memtable?)) {
        if unappliedChanges.count < Self.unappliedChangesMax {
            unappliedChanges += changes
        } else {
            unappliedChanges.removeAll(keepingCapacity: true)
            (memtable, nextMemtable) = memtables()
        }
    }

    /// Applies `unappliedChanges`, and returns the changes since the last checkpoint and those since the background
    /// checkpoint began, if one is in progress.
    var currentMemtables: (memtable: Memtable, nextMemtable: Memtable?) {
        mutating get {
            for change in unappliedChanges {
                memtable.apply(change)
                nextMemtable?.apply(change)
            }
            unappliedChanges.removeAll(keepingCapacity: true)
            return (memtable, nextMemtable)
        }
    }

    /// Returns the memtable that overlays LMDB commit `number`; nil if the reader must start again.
    ///
    /// A reader starts again if its commit is older than the last checkpoint, or contains a new table for which
    /// ``databases`` has no handle yet.
    mutating func memtable(above number: UInt64) -> Memtable? {
        let (memtable, nextMemtable) = currentMemtables
        if number == checkpoint { return memtable }
        guard number > checkpoint else { return nil }
        // The reader sees a checkpoint that has committed but is not published yet. A background checkpoint lacks the
        // changes in `nextMemtable`, whereas a synchronous one contains everything.
        if let nextMemtable { return nextMemtable }
        return memtable.tables.allSatisfy { databases[$0.table] != nil } ? Memtable() : nil
    }

    /// Records that a background checkpoint of `memtable`, which holds all changes so far, has begun.
    mutating func beginBackgroundCheckpoint(_ memtable: Memtable) {
        unappliedChanges.removeAll(keepingCapacity: true)
        (self.memtable, nextMemtable) = (memtable, Memtable())
    }

    /// Records that the background checkpoint has succeeded.
    mutating func completeBackgroundCheckpoint() {
        (memtable, nextMemtable) = (currentMemtables.nextMemtable ?? Memtable(), nil)
        checkpoint += 1
        // The checkpoint has changed the journal's row, so readers decode the superblock until the next commit.
        superblock = nil
    }

    /// Records that the background checkpoint has failed.
    mutating func abortBackgroundCheckpoint() { nextMemtable = nil }
}
