private import Glibc
private import HoldfastLMDB
package import HoldfastPages
package import HoldfastPlatform

/// The data file `data.mdb`: its name, and the checks that run before LMDB opens it.
package enum DataFile {
    package static let name = "data.mdb"
    /// The file beside the data file that reserves disk space for acknowledgements.
    package static let reserveName = "reserve"
    /// The name of the control socket, on which the process that has the store open accepts commands.
    package static let socketName = "control.sock"
    /// The name of the temporary file that an in-place compaction writes, and that then replaces the data file.
    package static let compactName = "data.mdb.compact"

    /// Refuses an LMDB library that would write a file that Holdfast cannot read again.
    ///
    /// Call it before the first change to a directory. Even taking the lock erases the record of a clean stop.
    ///
    /// - Throws: `unsupportedLibrary`.
    package static func checkLibrary() throws(HoldfastError) {
        guard !Environment.isVersionSupported else { return }
        throw HoldfastError(
            code: .unsupportedLibrary,
            message:
                "This process has loaded LMDB \(Environment.version), but Holdfast needs the file format of LMDB 0.9, "
                + "which LMDB 1.0 and its previews have changed. Nothing was written. Install a release of LMDB 0.9, "
                + "or follow 'Build with LMDB 0.9' in Documentation/Server.md."
        )
    }

    /// Reads both meta pages, and refuses a file that could crash LMDB.
    ///
    /// LMDB maps the file and trusts its meta pages. If the file is shorter than they say, the first access to a
    /// missing page ends the process with SIGBUS.
    ///
    /// - Returns: A reader for the file's pages.
    /// - Throws: `notFound` if the file is missing or its creation was interrupted; `damaged` if a meta page is invalid
    ///   or the file is too short.
    @discardableResult
    package static func inspect(_ path: String) throws(HoldfastError) -> PageFile {
        try inspectNewestCommit(path).pages
    }

    private static func inspectNewestCommit(_ path: String) throws(HoldfastError) -> (pages: PageFile, newest: Meta) {
        let file = try open(path)
        let looked = Result { () throws(PageError) in
            let pages = try PageFile(file)
            let newest = try pages.newestMeta()
            try pages.checkFileLength(for: newest)
            return (pages: pages, newest: newest)
        }
        if case .success(let found) = looked, found.newest.transaction > 0 { return found }
        guard try !isUninitialised(file) else {
            throw HoldfastError(
                code: .notFound,
                message:
                    "The data file '\(path)' is incomplete: the creation of the store was interrupted. \(makeAgain)"
            )
        }
        switch looked {
        case .success(let found): return found
        case .failure(let error): throw damageError(error, path: path)
        }
    }

    /// The advice for a store whose creation was interrupted.
    static let makeAgain =
        "Create it again. 'holdfast init' works in this directory. After an interrupted load, restore or recovery, "
        + "choose a new directory, or remove this one first."

    /// Opens the file for reading.
    ///
    /// - Throws: `notFound` if the file is missing; the message says whether the directory had a store.
    package static func open(_ path: String) throws(HoldfastError) -> File {
        do throws(SystemError) {
            return try File.openAnnounced(path)
        } catch {
            guard error.number == ENOENT || error.number == ENOTDIR else { throw HoldfastError(error) }
            guard !DirectoryLock.hadStore(in: FileSystem.parent(of: path)) else {
                throw HoldfastError(
                    code: .notFound,
                    message:
                        "'\(path)' is missing, but the LOCK file beside it says that the directory had a store. Do not "
                        + "create a new store here: look for the file, or for a missing mount."
                ).because(.lostStore)
            }
            throw HoldfastError(code: .notFound, message: "There is no store here: '\(path)' does not exist.")
        }
    }

    /// Whether the creation of the file was interrupted before its first commit, by a kill or a power loss.
    ///
    /// This is true if the LOCK file does not say that the directory had a complete store, and the file has only zeros
    /// and at most LMDB's two meta pages, neither of them with a commit.
    ///
    /// LMDB writes both meta pages in one system call, so a crash can leave them partly written. They are synced before
    /// any later page is written. Space that is preallocated before the first commit reads as zeros.
    package static func isUninitialised(_ file: File) throws(HoldfastError) -> Bool {
        let isVacant = try system { () throws(SystemError) in
            let (size, piece) = (try file.size(), Int64(1 << 20))
            guard size <= 64 << 20 else { return false }
            let pages = try file.read(atMost: 2 * System.pageSize, at: 0)
            let hasCommit = stride(from: 0, to: pages.count, by: System.pageSize).contains { start in
                let page = pages[start..<min(start + System.pageSize, pages.count)]
                guard page.count >= Self.metaEnd, page.contains(where: { $0 != 0 }) else { return false }
                return page[(start + Self.metaEnd - 8)..<(start + Self.metaEnd)].contains { $0 != 0 }
            }
            guard !hasCommit else { return false }
            var offset = Int64(pages.count)
            while offset < size {
                let bytes = try file.read(atMost: Int(piece), at: offset)
                guard !bytes.isEmpty, bytes.allSatisfy({ $0 == 0 }) else { return false }
                offset += Int64(bytes.count)
            }
            return true
        }
        return isVacant && !DirectoryLock.hadStore(in: FileSystem.parent(of: file.path))
    }

    /// The offset where a meta page's last field ends: the transaction number, of 8 bytes.
    private static let metaEnd = 152

    /// Checks the data file for structural damage that LMDB would not notice.
    ///
    /// LMDB's meta pages have no checksum, and a torn one can mix two commits. An older state can then pass for the
    /// newest, or the next commit can overwrite live pages. This is detected by checking the free list, the list of
    /// tables and the branch pages, which are about one page in a thousand, and the leaves that are read through LMDB
    /// when a store is opened.
    ///
    /// The other pages have no checksum either. If a leaf's row count is too low, every reader misses the remaining
    /// rows and the next put overwrites them. If a branch has a wrong key, lookups miss rows, so that a known identity,
    /// for example, appears to be new. The check therefore verifies every count, every branch key, and every key in the
    /// leaves that are searched by key. Queues are read sequentially and their blocks contain their own positions, so
    /// their leaves are only counted. At the depth `trees`, every leaf is read, and damage that could crash the process
    /// is rejected.
    ///
    /// Keys that are out of order within a leaf of a queue are tolerated, because reads detect them and they affect
    /// only that region.
    ///
    /// If a concurrent writer keeps invalidating the check, it gives up without an error.
    ///
    /// - Throws: `damaged`.
    package static func verify(_ path: String, _ depth: PageWalk.Depth) throws(HoldfastError) {
        let (file, newest) = try inspectNewestCommit(path)
        for attempt in 0..<proofsMax {
            let meta = attempt == 0 ? newest : try pages { () throws(PageError) in try file.newestMeta() }
            let finding = Result { () throws(HoldfastError) in try verify(file, meta, depth) }
            // Apparent damage may be a page that a writer has overwritten during the check.
            if try pages({ () throws(PageError) in try file.isCurrent(meta) }) { return try finding.get() }
        }
    }

    /// Checks the commit `meta` for structural damage; the result is valid only if no writer overwrites that commit's
    /// pages meanwhile.
    static func verify(_ file: PageFile, _ meta: Meta, _ depth: PageWalk.Depth) throws(HoldfastError) {
        do throws(PageError) {
            let walk = try PageWalk(file, meta, depth) { name in longTables.contains { name.hasPrefix($0) } }
            let finding = walk.findings.first { finding in
                let isContained = finding.code == "order" && finding.table.hasPrefix(queues)
                return !finding.isWarning && !isContained
            }
            if let finding { throw PageError(finding.what, page: finding.page) }
        } catch {
            throw damageError(error, path: file.file.path)
        }
    }

    private static let queues = "queue/"
    /// The prefixes of the names of tables that grow with the stored data.
    ///
    /// To keep the opening of a large store fast, only the last leaf of such a table is checked, where new rows are
    /// added. In the other leaves, the rows are only counted, and a damaged one is found when it is read.
    private static let longTables = [queues, "state"]

    /// The maximum number of attempts when a writer changes the file during the check.
    private static let proofsMax = 4

    private static func damageError(_ error: PageError, path: String) -> HoldfastError {
        guard error.system == nil else { return HoldfastError(error) }
        return HoldfastError(
            code: .damaged,
            message:
                "The data file \(path) is damaged: \(error). Nothing was changed. Keep a copy of the directory. "
                + "'holdfast recover STORE --to NEW' copies all readable data to a new store."
        ).because(.pages)
    }
}
