internal import HoldfastLMDB
private import HoldfastPlatform

/// Detects that another program, such as `cp -a`, `rsync` or `tar`, is copying the files of an open store.
///
/// Such a program reads the files one after another, so its copy is not atomic. While it runs, the store overwrites
/// nothing that the copy needs: a read transaction pins the pages of the current commit, and no journal file is reused.
/// After a transaction that bypassed the journal, no further records are written, because the copy may lack the commit
/// that they depend on.
///
/// This is a best-effort heuristic. Nothing tells the store that a copy has finished, so it relies on timeouts. Only
/// `holdfast backup` coordinates with the writer.
struct CopyWatch {
    private let directory: String
    private let environment: Environment
    private var events: DirectoryEvents?
    private var readers = FileReaders()
    /// The monotonic time, in nanoseconds, until which a copy still counts as running because it may open its next
    /// file.
    private var gapEnd: UInt64 = 0
    /// The monotonic time, in nanoseconds, at which another program last opened the data file; nil once the store has
    /// given up protecting that copy.
    private var openedAt: UInt64?
    /// The monotonic time, in nanoseconds, by which that program has read all pages that existed then.
    private var pinEnd: UInt64 = 0
    /// Whether a copy has closed the data file since the last call of ``takeFinishedCopy()``.
    private var hasFinishedCopy = false
    /// A read transaction that keeps LMDB from reusing the pages of a commit.
    private var pin: TransactionRows?

    init(_ directory: String, _ environment: Environment) {
        (self.directory, self.environment) = (directory, environment)
    }

    private static let second: UInt64 = 1_000_000_000
    /// The assumed minimum speed of a copy, in bytes per second, from which the deadlines are computed.
    private static let speedMin: UInt64 = 20 << 20

    /// Starts watching the store's directory for files being opened and closed, unless it is watched already.
    mutating func startWatching() { events = events ?? DirectoryEvents(directory, counting: DataFile.name) }

    /// Discards the events that this process caused by opening the journal's files.
    mutating func discardOwnEvents() { readEvents(ignoringJournal: true) }

    /// Releases the pages that are pinned for a copy, when the disk is full; returns false if none were pinned.
    mutating func releasePinnedPages() -> Bool {
        defer { (pin, openedAt) = (nil, nil) }
        return pin != nil
    }

    /// Returns whether a copy is in progress, and pins or releases the current commit accordingly.
    ///
    /// Call it before each checkpoint, before the first journal record after a checkpoint, and before a journal file is
    /// overwritten.
    mutating func isCopying() -> Bool {
        readEvents(ignoringJournal: false)
        let now = System.monotonicNanoseconds
        // The copy reads to the end of the file, which grows meanwhile, and gets to the journal only after that.
        guard readers.foreign > 0, let openedAt, now < openedAt + copyNanoseconds else {
            pin = nil
            return now < gapEnd
        }
        // A pinned commit keeps LMDB from reusing pages, so the file would grow for as long as the copy is protected.
        pin = now < pinEnd ? pin ?? (try? TransactionRows(lmdb: environment.beginRead(), databases: [:])) : nil
        return true
    }

    /// Returns whether a copy is reading a journal file; call it before each record.
    ///
    /// Such a copy could miss one record and get the next, which looks like damage.
    mutating func isCopyingJournal() -> Bool {
        readEvents(ignoringJournal: false)
        return readers.isJournalOpen && System.monotonicNanoseconds < gapEnd
    }

    /// Returns whether another program has finished reading the data file since the last call.
    mutating func takeFinishedCopy() -> Bool { exchange(&hasFinishedCopy, with: false) }

    /// The time that the slowest copy needs for the data file at its present size.
    private var copyNanoseconds: UInt64 {
        (10 + UInt64((try? environment.usedBytes()) ?? 0) / Self.speedMin) * Self.second
    }

    /// Whether any program had the data file open at the last call of ``isCopying()``, including Holdfast's readers.
    ///
    /// The kernel merges some concurrent events, so this can stay true after the last reader has gone.
    var hasReaders: Bool { readers.foreign + readers.own > 0 }

    /// Watches the file that has replaced the data file.
    mutating func restart() {
        self = CopyWatch(directory, environment)
        startWatching()
    }

    private mutating func readEvents(ignoringJournal: Bool) {
        guard let events else { return }
        guard let new = events.read() else {
            readers = FileReaders()
            return
        }
        guard !new.isEmpty else { return }
        let (now, openings, before) = (System.monotonicNanoseconds, readers.foreignOpenings, readers.foreign)
        for event in new where !ignoringJournal || !FileReaders.isJournal(event.name) {
            if readers.recordEvent(event, isCopying: now < gapEnd) { gapEnd = now + Self.second }
        }
        if readers.foreign == 0, before > 0 || readers.foreignOpenings > openings { hasFinishedCopy = true }
        guard readers.foreignOpenings > openings else { return }
        openedAt = now
        pinEnd = now + copyNanoseconds
    }
}

/// Counts the programs that have the data file open, from the events of its directory.
///
/// Holdfast's own readers need no protection, and must not make the file grow. They identify themselves by opening the
/// file with `File.openAnnounced` or `File.announcing`.
private struct FileReaders {
    private(set) var foreign = 0
    /// How often other programs have opened the file in total.
    private(set) var foreignOpenings = 0
    private(set) var own = 0
    /// Whether the last event of the journal's files was that another program opened one.
    private(set) var isJournalOpen = false
    /// The last two events, the older one first.
    private var last: (DirectoryEvents.Event?, DirectoryEvents.Event?)

    private static let directoryOpened = DirectoryEvents.Event(name: "", isOpening: true)
    private static let directoryClosed = DirectoryEvents.Event(name: "", isOpening: false)
    private static let dataOpened = DirectoryEvents.Event(name: DataFile.name, isOpening: true)
    private static let dataClosed = DirectoryEvents.Event(name: DataFile.name, isOpening: false)

    static func isJournal(_ name: String) -> Bool { name.hasPrefix("journal.") }

    /// Updates the counts for one open or close event, and returns whether the event indicates a copy that may continue
    /// with another file.
    mutating func recordEvent(_ event: DirectoryEvents.Event, isCopying: Bool) -> Bool {
        // LMDB opens its lock file together with the data file, in the middle of a reader's announcement.
        guard event.name != "lock.mdb" else { return false }
        defer { last = (last.1, event) }
        switch event {
        case Self.dataOpened: (foreign, foreignOpenings) = (foreign + 1, foreignOpenings + 1)
        case Self.directoryClosed where last.0 == Self.directoryOpened && last.1 == Self.dataOpened:
            (own, foreign, foreignOpenings) = (own + 1, foreign - 1, foreignOpenings - 1)
        // A close event does not identify the process. Attributing it to a Holdfast reader first ensures that
        // protection never ends too early.
        case Self.dataClosed where own > 0: own -= 1
        case Self.dataClosed where foreign > 0:
            foreign -= 1
            return true
        // A Holdfast reader opens the journal only while it has the data file open, so any other access is a copy.
        case _ where Self.isJournal(event.name):
            isJournalOpen = own == 0 && event.isOpening
            return own == 0 && (event.isOpening || isCopying)
        default: break
        }
        return false
    }
}
