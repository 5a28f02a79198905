internal import LMDB
private import Platform

/// Notices when another program copies the files of an open store, as `cp -a`, `rsync` and `tar` do.
///
/// Such a program opens and reads one file after the other. Until it has finished, nothing that the copy needs is
/// overwritten: LMDB keeps the pages of the current commit, and no journal file is reused. After a
/// transaction that bypassed the journal, no further records are written, since the copy may lack their predecessor.
///
/// This is a precaution, not a guarantee: nothing tells the store when a copy has ended, so it goes by time limits.
/// Only `holdfast backup` coordinates with the writer.
struct CopyWatch {
    private let directory: String
    private let environment: Environment
    private var events: DirectoryEvents?
    /// How many checkpoints there were before the watch began.
    private var checkpoints = 0
    private var readers = FileReaders()
    /// Until when a copy is expected to open its next file.
    private var gapEnd: UInt64 = 0
    /// When a program that still has the data file open is no longer waited for.
    private var deadline: UInt64 = 0
    /// Keeps LMDB from reusing the pages of a commit.
    private var pin: TransactionRows?

    init(_ directory: String, _ environment: Environment) {
        (self.directory, self.environment) = (directory, environment)
    }

    private static let second: UInt64 = 1_000_000_000
    /// The slowest copy that is waited for, in bytes a second.
    private static let speedMin: UInt64 = 20 << 20

    /// Begins to watch the directory.
    mutating func begin() { events = events ?? DirectoryEvents(directory, counting: DataFile.name) }

    /// Ignores that this process has just opened files of the journal.
    mutating func forget() { readEvents(ignoringJournal: true) }

    /// Lets LMDB reuse the pages that a running copy needs; false if there are none.
    ///
    /// Call it when the disk is full.
    mutating func giveWay() -> Bool {
        defer { (pin, deadline) = (nil, 0) }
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
        readEvents(ignoringJournal: false)
        let now = System.monotonicNanoseconds
        // The pin makes the data file grow, so it lasts only while a program reads that file.
        guard readers.foreign > 0, now < deadline else {
            pin = nil
            return now < gapEnd
        }
        if pin == nil { pin = try? TransactionRows(lmdb: environment.beginRead(), databases: [:]) }
        return true
    }

    private mutating func readEvents(ignoringJournal: Bool) {
        guard let events else { return }
        guard let new = events.read() else {
            readers = FileReaders()
            return
        }
        let (now, openings) = (System.monotonicNanoseconds, readers.foreignOpenings)
        for event in new where !ignoringJournal || !FileReaders.isJournal(event.name) {
            if readers.take(event, isCopying: now < gapEnd) { gapEnd = now + Self.second }
        }
        guard readers.foreignOpenings > openings else { return }
        let bytes = UInt64((try? environment.usedBytes()) ?? 0)
        deadline = now + 10 * Self.second + bytes / Self.speedMin * Self.second
    }
}

/// Counts the programs that have the data file open, from the events of its directory.
///
/// Holdfast's own readers need no protection, and must not make the file grow. They identify themselves by opening the
/// file with `File.openAnnounced`.
private struct FileReaders {
    private(set) var foreign = 0
    /// How often other programs have opened the file in total.
    private(set) var foreignOpenings = 0
    private var own = 0
    /// The last two events, the older one first.
    private var last: (DirectoryEvents.Event?, DirectoryEvents.Event?)

    private static let directoryOpened = DirectoryEvents.Event(name: "", isOpening: true)
    private static let directoryClosed = DirectoryEvents.Event(name: "", isOpening: false)
    private static let dataOpened = DirectoryEvents.Event(name: DataFile.name, isOpening: true)
    private static let dataClosed = DirectoryEvents.Event(name: DataFile.name, isOpening: false)

    static func isJournal(_ name: String) -> Bool { name.hasPrefix("journal.") }

    /// Counts an event; returns whether it shows a copy that may go on to another file.
    mutating func take(_ event: DirectoryEvents.Event, isCopying: Bool) -> Bool {
        defer { last = (last.1, event) }
        switch event {
        case Self.dataOpened: (foreign, foreignOpenings) = (foreign + 1, foreignOpenings + 1)
        case Self.directoryClosed where last.0 == Self.directoryOpened && last.1 == Self.dataOpened:
            (own, foreign, foreignOpenings) = (own + 1, foreign - 1, foreignOpenings - 1)
        // A closing does not say whose it is. Attributing it to an own reader first never ends a protection too early.
        case Self.dataClosed where own > 0: own -= 1
        case Self.dataClosed where foreign > 0:
            foreign -= 1
            return true
        // An own reader opens the journal only while it has the data file open.
        default: return Self.isJournal(event.name) && own == 0 && (event.isOpening || isCopying)
        }
        return false
    }
}
