private import Glibc
internal import HoldfastLMDB
internal import HoldfastPages
internal import HoldfastPlatform
package import HoldfastZstd
private import ReplayFormat

/// A store that is open only for reading; another process can write to it at the same time.
package final class StoreReader {
    /// How a reader gets its data.
    package enum Access: Sendable {
        /// Reads the file's pages directly, without LMDB.
        ///
        /// This needs no write permission, does not affect a writer, and cannot crash on a damaged file. Reads are
        /// optimistic: nothing keeps the writer from reusing pages, so a read must be short and is retried if too many
        /// commits happen in the meantime.
        case pages
        /// Pins one commit and reads its pages for as long as necessary.
        ///
        /// The reader registers in LMDB's reader table, so a writer does not reuse those pages and the file may grow in
        /// the meantime.
        case transaction
    }

    private enum Source {
        case pages(PageFile)
        /// One commit, the memtable replayed from the journal, and the reader slot that pins the commit's pages.
        case commit(PageFile, Meta, Memtable, ReaderSlot)
        case remote(RemoteStore)
    }

    package let path: String
    /// Decompresses blocks.
    package let codec = FrameCodec()
    private var source: Source
    /// The identity of the store, once it has been read.
    private var storeID: StoreID?
    /// The shared directory lock that keeps writers out if this reader cannot register in LMDB's reader table;
    /// otherwise nil.
    private let lock: DirectoryLock?
    private let isComplete: Bool
    /// Whether this process holds the store's lock, so that no concurrent writer can explain a gap in the journal.
    private let isLocked: Bool
    /// The data file's name.
    package let file: String
    /// The clock for the time limit of reads, in milliseconds.
    private let clock: () -> Int64

    private init(
        _ path: String,
        _ source: Source,
        _ lock: DirectoryLock?,
        file: String = DataFile.name,
        isComplete: Bool,
        isLocked: Bool = false,
        clock: @escaping () -> Int64 = { System.elapsedMilliseconds }
    ) throws(HoldfastError) {
        self.path = path
        self.file = file
        self.source = source
        self.lock = lock
        self.isComplete = isComplete
        self.isLocked = isLocked
        self.clock = clock
        let codec = codec
        storeID = try withSnapshot { (view) throws(HoldfastError) in
            try view.loadDictionaries(into: codec)
            return view.storeID
        }
    }

    /// Opens the store at `path`.
    ///
    /// `file`: The data file's name, if it is not the usual one.
    /// `isComplete`: Whether to refuse a store that is still being written from a dump or another store.
    /// `isLocked`: Whether this program holds the store's lock, and does not write to the store meanwhile.
    /// `clock`: The clock for the time limit of reads, in milliseconds; nil for the system's clock.
    package static func open(
        _ path: String,
        by access: Access = .pages,
        file: String = DataFile.name,
        isComplete: Bool = true,
        isLocked: Bool = false,
        clock: (() -> Int64)? = nil
    ) throws(HoldfastError) -> StoreReader {
        let clock = clock ?? { System.elapsedMilliseconds }
        do throws(HoldfastError) {
            let data = try DataFile.inspect(path + "/" + file)
            switch access {
            case .pages:
                return try StoreReader(
                    path,
                    .pages(data),
                    nil,
                    file: file,
                    isComplete: isComplete,
                    isLocked: isLocked,
                    clock: clock
                )
            case .transaction: return try openAsLMDBReader(path, data, isComplete: isComplete, clock)
            }
        } catch {
            throw error.at(path)
        }
    }

    /// Opens a store on another machine; `fetch` gets an excerpt of its last commit.
    package static func open(
        remote address: String,
        fetch: @escaping (RowExcerpt.Request) throws(HoldfastError) -> RowExcerpt
    ) throws(HoldfastError) -> StoreReader {
        do throws(HoldfastError) {
            return try StoreReader(address, .remote(try RemoteStore(fetch)), nil, isComplete: true)
        } catch {
            throw error.at(address)
        }
    }

    private static func openAsLMDBReader(
        _ path: String,
        _ data: PageFile,
        isComplete: Bool,
        _ clock: () -> Int64
    ) throws(HoldfastError) -> StoreReader {
        try DataFile.checkLibrary()
        try StoreDirectory.checkNotOpenHere(path)
        try checkNoWriterThroughLink(path)
        do throws(SystemError) {
            try StoreDirectory.makeLockFile(path + "/lock.mdb", beside: path + "/" + DataFile.name)
        } catch {
            return try openExcludingWriters(path, data, isComplete: isComplete, since: error)
        }
        let place = try engine { () throws(LMDBError) in
            try ReaderSlot(path, readersMax: StoreLimits.readerPlaces)
        }
        let end = clock() + readMilliseconds
        let isLate = { clock() >= end }
        let (meta, memtable) = try newestCommit(data, isComplete: isComplete, isLate: isLate) {
            place.pin($0.transaction)
        }
        // Check every page, because a damaged page can hide rows, and a copy would lack them without any sign.
        try DataFile.verify(data, meta, .trees)
        return try StoreReader(path, .commit(data, meta, memtable, place), nil, isComplete: isComplete)
    }

    /// Returns the newest commit, and the memtable that results from replaying the journal on top of it.
    ///
    /// `isLate` says whether to stop retrying against a writer that commits too fast. `hold` is called with each commit
    /// before any of it is read, so that the caller can pin it.
    private static func newestCommit(
        _ data: PageFile,
        isComplete: Bool,
        isLocked: Bool = false,
        isLate: () -> Bool,
        _ hold: (Meta) -> Void = { _ in }
    ) throws(HoldfastError) -> (Meta, Memtable) {
        while true {
            let meta = try pages { () throws(PageError) in try data.newestMeta() }
            hold(meta)
            // If another commit has happened meanwhile, the pin may have come too late to keep the writer from reusing
            // this commit's pages, so start again.
            guard try pages({ () throws(PageError) in try data.newestMeta() }).transaction == meta.transaction else {
                guard !isLate() else { throw tooFast }
                continue
            }
            let memtable = Result { () throws(HoldfastError) in
                let snapshot = try pages { () throws(PageError) in try PageSnapshot(data, meta) }
                return try StoreView.open(snapshot, with: nil, isComplete: isComplete, isLocked: isLocked).memtable
            }
            if let memtable = try? memtable.get(), !memtable.isUnfinished { return (meta, memtable) }
            // The journal was unreadable or ended in a torn record. The writer overwrites records after a checkpoint,
            // so retry if there is a newer commit.
            let now = try pages { () throws(PageError) in try data.newestMeta() }
            if now.transaction == meta.transaction { return (meta, try memtable.get()) }
            guard !isLate() else { throw tooFast }
        }
    }

    /// The error for a read that concurrent commits kept invalidating until its time limit.
    private static var tooFast: HoldfastError {
        HoldfastError(
            code: .inUse,
            message:
                "A process commits to the store so fast that this read could not finish. Try again when it writes "
                + "less, stop it, or read a copy made by 'holdfast backup'."
        )
    }

    /// Throws if another process is writing to the data file through a link in a different directory.
    ///
    /// That writer checks for readers in its own directory's `lock.mdb`, so it would overwrite pages that this reader
    /// has pinned.
    private static func checkNoWriterThroughLink(_ path: String) throws(HoldfastError) {
        let data = path + "/" + DataFile.name
        guard !FileSystem.isLink(data) else { throw .symbolicLink(data) }
        // A locked data file in an unlocked directory indicates a writer elsewhere. Check twice, because a writer in
        // this directory may exit between the two lock checks.
        for _ in 0..<2 {
            let isElsewhere = try system { () throws(SystemError) in
                let isHeld = try FileLock.isHeld(data)
                let user = try DirectoryLock.exclusiveHolder(of: path)
                return isHeld && user == nil
            }
            guard isElsewhere else { return }
        }
        throw HoldfastError(
            code: .inUse,
            message:
                "A process has the data file '\(data)' open through a path in another directory. Use that directory, "
                + "and keep the file in only one directory."
        )
    }

    /// Opens the store for a process that cannot write to `lock.mdb`, and keeps writers out in the meantime.
    private static func openExcludingWriters(
        _ path: String,
        _ data: PageFile,
        isComplete: Bool,
        since refusal: SystemError
    ) throws(HoldfastError) -> StoreReader {
        let lock = try system { () throws(SystemError) in
            try DirectoryLock.attemptShared(path, beside: path + "/" + DataFile.name)
        }
        switch lock {
        case nil: return try StoreReader(path, .pages(data), nil, isComplete: isComplete)
        case .held(let lock): return try StoreReader(path, .pages(data), lock, isComplete: isComplete)
        case .busy(let lastWriter):
            let advice =
                refusal.number == EROFS
                ? "The file system is mounted read-only here: read where it is mounted for writing, or stop the writer."
                : "Read as the store's owner, or stop the writer."
            throw HoldfastError(
                code: .inUse,
                text:
                    "A process is writing to the store (its LOCK was last written by \(lastWriter, as: .owner)), and "
                    + "'lock.mdb', where readers register, cannot be written. \(advice)"
            )
        }
    }

    /// Runs `body` on a snapshot of the last commit.
    ///
    /// If a concurrent writer invalidates the snapshot, `body` runs again with a lower ``StoreView/readBytes``. Only
    /// its last result is used, so it must have no side effects.
    package func withSnapshot<Value>(
        _ body: (borrowing StoreView) throws(HoldfastError) -> Value
    ) throws(HoldfastError) -> Value {
        do throws(HoldfastError) {
            switch source {
            case .commit(let file, let meta, let memtable, _):
                let snapshot = try pages { () throws(PageError) in try PageSnapshot(file, meta) }
                return try body(try StoreView.open(snapshot, with: memtable, isComplete: isComplete))
            case .pages(let file): return try withSnapshot(try currentFile(replacing: file), body)
            case .remote(let store): return try store.withSnapshot(body)
            }
        } catch {
            throw error.at(path)
        }
    }

    /// Returns the compact copy that has replaced `old`, since later commits go there; `old` itself if there is none.
    private func currentFile(replacing old: PageFile) throws(HoldfastError) -> PageFile {
        let data = path + "/" + file
        guard let storeID, let identity = try? old.file.identity(), FileSystem.isRemovedOrReplaced(data, identity),
            FileSystem.exists(data)
        else { return old }
        let new = try DataFile.inspect(data)
        let isSameStore = try withSnapshot(new) { [codec] (view) throws(HoldfastError) in
            if view.storeID == storeID { try view.loadDictionaries(into: codec) }
            return view.storeID == storeID
        }
        guard isSameStore else { return old }
        source = .pages(new)
        return new
    }

    private func withSnapshot<Value>(
        _ file: PageFile,
        _ body: (borrowing StoreView) throws(HoldfastError) -> Value
    ) throws(HoldfastError) -> Value {
        let (clock, end) = (clock, clock() + Self.readMilliseconds)
        let isLate = { clock() >= end }
        var readBytes = StoreView.readBytesMax
        while true {
            let (meta, memtable) = try Self.newestCommit(
                file,
                isComplete: isComplete,
                isLocked: isLocked,
                isLate: isLate
            )
            let result = Result { () throws(HoldfastError) in
                let snapshot = try pages { () throws(PageError) in try PageSnapshot(file, meta) }
                return try body(
                    try StoreView.open(snapshot, with: memtable, isComplete: isComplete, readBytes: readBytes)
                )
            }
            // Apparent damage may also be a page that a writer has overwritten during the read.
            if try pages({ () throws(PageError) in try file.isCurrent(meta) }) { return try result.get() }
            readBytes = max(1, readBytes / 2)
            guard !isLate() else { throw Self.tooFast }
        }
    }

    /// How long a read is retried, in milliseconds.
    private static let readMilliseconds: Int64 = 10_000

    /// The size of the data file in bytes.
    package func fileSize() throws(HoldfastError) -> Int64 {
        if case .remote(let store) = source { return store.excerpt.fileBytes }
        return try system { () throws(SystemError) in try File.openAnnounced(path + "/" + file).size() }
    }
}
