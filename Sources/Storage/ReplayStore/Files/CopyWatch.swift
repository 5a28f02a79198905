internal import LMDB
private import Platform

/// Notices when another program copies the directory of an open store, as `cp -a` and backup programs do.
///
/// Such a program lists the directory, and then reads one file after the other. Until it has finished, nothing that the
/// copy needs is overwritten: LMDB keeps the pages of the present commit, and the journal uses none of its files again.
/// After a transaction that bypassed the journal, no further records are written, since the copy may lack their
/// predecessor. So the copy has everything that was acknowledged before it began, and no gap.
///
/// Holdfast's own readers do not list the directory.
struct CopyWatch {
    private let directory: String
    private let environment: Environment
    private var events: DirectoryEvents?
    /// How many checkpoints there were before the watch began.
    private var checkpoints = 0
    /// How many programs have opened the data file since the directory was listed.
    private var readers = 0
    /// When the copy is taken for finished, unless a program still has the data file open.
    private var end: UInt64 = 0
    /// When it is taken for finished in any case.
    private var lastEnd: UInt64 = 0
    /// Keeps LMDB from reusing the pages of a commit.
    private var pin: TransactionRows?

    init(_ directory: String, _ environment: Environment) {
        (self.directory, self.environment) = (directory, environment)
    }

    private static let second: UInt64 = 1_000_000_000
    /// The slowest copy that is waited for, in bytes a second.
    private static let speedMin: UInt64 = 20 << 20

    /// Begins to watch the directory.
    mutating func begin() { events = events ?? DirectoryEvents(directory) }

    /// Forgets what this process itself has just done in the directory.
    func forget() { _ = events?.read() }

    /// Lets LMDB reuse the pages that a running copy needs; false if there are none.
    ///
    /// Call it when the disk is full.
    mutating func giveWay() -> Bool {
        defer { (pin, lastEnd) = (nil, 0) }
        return pin != nil
    }

    /// Whether a copy is being made.
    ///
    /// Call it before each checkpoint, before the first record after one, and before a journal file is overwritten.
    ///
    /// To end a watch takes some milliseconds, so a short session begins none. LMDB overwrites pages of a commit in the
    /// third one after it at the earliest.
    mutating func isCopying() -> Bool {
        if events == nil {
            checkpoints += 1
            if checkpoints == 4 { begin() }
        }
        guard let events else { return false }
        let now = System.monotonicNanoseconds
        for event in events.read() {
            if event.name.isEmpty, event.isOpening {
                let bytes = UInt64((try? environment.usedBytes()) ?? 0)
                (readers, lastEnd) = (0, now + 10 * Self.second + bytes / Self.speedMin * Self.second)
                end = now + Self.second
            } else if event.name == DataFile.name, now < lastEnd {
                readers = max(0, readers + (event.isOpening ? 1 : -1))
                // Other files can follow.
                end = now + Self.second
            }
        }
        guard now < lastEnd, now < end || readers > 0 else {
            pin = nil
            return false
        }
        if pin == nil { pin = try? TransactionRows(lmdb: environment.beginRead(), databases: [:]) }
        return true
    }
}
