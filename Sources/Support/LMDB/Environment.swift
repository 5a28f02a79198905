private import CHoldfastLMDB
private import Glibc
package import HoldfastPlatform
private import Synchronization

/// One open LMDB environment, shared by one writer thread and any readers.
///
/// The pointer is created in `init`, freed in `deinit`, and never leaves this module. It is stored as an address,
/// because the standard library's pointers are not `Sendable`. Each transaction retains the environment, so that the
/// environment is closed last.
@safe package final class Environment: Sendable {
    /// The address of LMDB's handle; 0 after ``reopen(in:)`` has failed.
    private let address: Atomic<UInt>
    private let settings: Settings
    private let transactions = Atomic(0)
    /// A descriptor of the lock file, which stays open because closing it would release LMDB's locks.
    private let lockFile = Lock<File?>(nil)
    /// The size of the memory map in bytes.
    package let mapSizeBytes: Int
    private let reservation: MapReservation
    /// The bytes that ``noteStreamed(_:at:)`` has counted since it last released the map's pages.
    private let streamedBytes = Atomic(0)
    private static let streamedBytesMax = 8 << 20
    /// An address in the map, whose location LMDB does not reveal; 0 until a scan has supplied one.
    private let mappedAddress = Atomic<UInt>(0)

    var pointer: OpaquePointer {
        guard let pointer = unsafe OpaquePointer(bitPattern: address.load(ordering: .relaxed)) else {
            preconditionFailure("an environment has an address")
        }
        return unsafe pointer
    }

    /// How a process uses the environment.
    package enum Access: Sendable {
        /// One process writes; each commit is on the disk when it returns.
        case readWrite
        /// One process writes a file that no other process uses, without `lock.mdb`, and syncs it once at the end.
        ///
        /// If the power fails before that, the file can have any content.
        case bulk
        /// Reads while another process writes, coordinated by `lock.mdb`.
        case readOnly
    }

    /// The last page and the transaction ID of the last commit.
    package struct Information: Sendable, Hashable {
        /// The last page that was ever used; page numbers start at 0.
        package let lastPage: Int
        /// The number of the last committed transaction.
        package let lastTransaction: UInt64
    }

    /// Opens the environment in the file `path`, with its lock file at `path` + `-lock` unless `isDirectory`.
    ///
    /// `mapSizeBytes`: The wanted size of the memory map; nil for a map that only covers the file. ``AddressSpace``
    /// decides how much of it is granted. If the system refuses that, half the size is tried, down to 16 MiB.
    /// `databasesMax`: The maximum number of open named databases.
    /// `readersMax`: The maximum number of concurrent read transactions.
    package init(
        path: String,
        isDirectory: Bool = true,
        access: Access,
        mapSizeBytes: Int?,
        databasesMax: Int,
        readersMax: Int
    ) throws(LMDBError) {
        var flags = UInt32(MDB_NOTLS)
        if !isDirectory { flags |= UInt32(MDB_NOSUBDIR) }
        switch access {
        case .readWrite: break
        case .bulk: flags |= UInt32(MDB_NOSYNC | MDB_NOLOCK)
        case .readOnly: flags |= UInt32(MDB_RDONLY)
        }
        let isWriter = access == .readWrite
        let table = isWriter ? ReaderTable(ofEnvironment: path, isDirectory: isDirectory) : nil
        var status = stat()
        let fileBytes = unsafe stat(isDirectory ? path + "/data.mdb" : path, &status) == 0 ? Int(status.st_size) : 0
        var wanted = mapSizeBytes ?? 1 << 20
        while true {
            guard let reservation = MapReservation(wanted: wanted, fileBytes: fileBytes) else { throw .noAddressSpace }
            let settings = Settings(flags: flags, databasesMax: databasesMax, readersMax: readersMax)
            do throws(LMDBError) {
                let handle = try Self.open(path, settings, mapSizeBytes: reservation.bytes, aligning: table)
                self.address = Atomic(handle.address)
                self.mapSizeBytes = handle.mapSizeBytes
                self.settings = settings
                self.reservation = reservation
                if isWriter { registerInLockFile() }
                return
            } catch {
                // `mmap` fails with `ENOMEM` if the address space has no gap that is large enough, as happens under a
                // sanitizer. In that case, retry with half the map size.
                guard error.status == ENOMEM else { throw error }
                wanted = AddressSpace.roundedDown(min(wanted, reservation.bytes) / 2)
                guard wanted >= AddressSpace.shareBytesMin else { throw .noAddressSpace }
            }
        }
    }

    deinit { close() }

    private struct Settings {
        var flags: UInt32
        var databasesMax: Int
        var readersMax: Int
    }

    private static func open(
        _ path: String,
        _ settings: Settings,
        mapSizeBytes: Int,
        aligning table: ReaderTable?
    ) throws(LMDBError) -> (address: UInt, mapSizeBytes: Int) {
        var pointer: OpaquePointer?
        try check("mdb_env_create", unsafe mdb_env_create(&pointer))
        do throws(LMDBError) {
            try check("mdb_env_set_mapsize", unsafe mdb_env_set_mapsize(pointer, mapSizeBytes))
            try check("mdb_env_set_maxdbs", unsafe mdb_env_set_maxdbs(pointer, UInt32(settings.databasesMax)))
            try check("mdb_env_set_maxreaders", unsafe mdb_env_set_maxreaders(pointer, UInt32(settings.readersMax)))
            try check("mdb_env_open", unsafe mdb_env_open(pointer, path, settings.flags, 0o600))
            var info = unsafe MDB_envinfo()
            try check("mdb_env_info", unsafe mdb_env_info(pointer, &info))
            // Set close-on-exec on the data file's descriptor. LMDB sets it only on its other descriptors.
            var descriptor: CInt = -1
            try check("mdb_env_get_fd", unsafe mdb_env_get_fd(pointer, &descriptor))
            _ = fcntl(descriptor, F_SETFD, FD_CLOEXEC)
            table?.setLastTransaction(to: UInt64(unsafe info.me_last_txnid))
            return (UInt(bitPattern: pointer), unsafe info.me_mapsize)
        } catch {
            // An environment that failed to open must be closed, and the next attempt needs a new one.
            unsafe mdb_env_close(pointer)
            throw error
        }
    }

    private func close() {
        unsafe mdb_env_close(OpaquePointer(bitPattern: address.exchange(0, ordering: .relaxed)))
        lockFile.withLock { $0 = nil }
        mappedAddress.store(0, ordering: .relaxed)
    }

    /// Closes a writer's environment and opens it again, after the data file in `directory` has been replaced.
    ///
    /// No transaction may be open, and no other thread may use the environment during the call. All database handles
    /// become invalid. If this throws, the environment must not be used until another call has succeeded.
    package func reopen(in directory: String) throws(LMDBError) {
        precondition(openTransactions == 0, "an environment is reopened with \(openTransactions) open transactions")
        close()
        let table = ReaderTable(ofEnvironment: directory, isDirectory: true)
        let handle = try Self.open(directory, settings, mapSizeBytes: mapSizeBytes, aligning: table)
        address.store(handle.address, ordering: .relaxed)
    }

    /// The number of this process's transactions that have not ended.
    package var openTransactions: Int { transactions.load(ordering: .acquiring) }

    func countTransactions(_ change: Int) { transactions.wrappingAdd(change, ordering: .releasing) }

    /// Whether another process has this environment, which is in `directory`, open through LMDB or a ``ReaderSlot``.
    package func isOpenElsewhere(in directory: String) throws(SystemError) -> Bool {
        try lockFile.withLock { (kept) throws(SystemError) in
            let file = if let kept { kept } else { try File(ReaderTable.file(directory, true), O_RDWR | O_NOFOLLOW) }
            kept = file
            return try file.isLockedByAnotherProcess()
        }
    }

    /// Writes the last commit to `file` without its free pages, and does not sync it.
    ///
    /// Only the second meta page of the copy refers to the data. LMDB trusts the pages, so verify them first.
    package func writeCompactCopy(to file: File) throws(LMDBError) {
        defer { withExtendedLifetime(file) {} }
        try check("mdb_env_copyfd2", unsafe mdb_env_copyfd2(pointer, file.descriptor, UInt32(MDB_CP_COMPACT)))
    }

    /// Claims this process's PID in the lock file for as long as the environment is open.
    ///
    /// LMDB would do this only at the first read. Until then, a process with the same PID in another container could
    /// claim it.
    private func registerInLockFile() {
        // If another process has claimed the PID, each later read tries again and reports the error.
        _ = try? beginRead()
    }

    /// Starts the write transaction, waiting for any other process's write transaction to finish.
    ///
    /// The transaction must be used on the calling thread.
    package func beginWrite() throws(LMDBError) -> Transaction { try Transaction(self, flags: 0) }

    /// Starts a read transaction, which sees the store as of the last commit until it ends.
    package func beginRead() throws(LMDBError) -> Transaction { try Transaction(self, flags: UInt32(MDB_RDONLY)) }

    /// Counts bytes that are accessed only once, and releases the map's resident pages after every few megabytes.
    ///
    /// `address`: Where a read transaction has found the bytes. Nothing is released before a caller has given one.
    func noteStreamed(_ bytes: Int, at address: UInt? = nil) {
        if let address { mappedAddress.store(address, ordering: .relaxed) }
        let address = mappedAddress.load(ordering: .relaxed)
        guard address != 0 else { return }
        guard streamedBytes.wrappingAdd(bytes, ordering: .relaxed).newValue > Self.streamedBytesMax else { return }
        streamedBytes.store(0, ordering: .relaxed)
        VirtualMemory.releaseFileMapping(containing: address)
    }

    /// Whether LMDB refuses all operations, because writing a meta page has failed.
    package var isPanicked: Bool {
        do throws(LMDBError) {
            _ = try beginRead()
            return false
        } catch {
            return error.isPanic
        }
    }

    /// Whether the data file has reached the process's limit on the size of files (`ulimit -f`).
    var isAtFileSizeLimit: Bool {
        var descriptor: CInt = -1
        var status = stat()
        guard unsafe mdb_env_get_fd(pointer, &descriptor) == MDB_SUCCESS, unsafe fstat(descriptor, &status) == 0 else {
            return false
        }
        return status.st_size >= System.fileSizeMax
    }

    /// Makes every later commit durable when it returns, even if the environment was opened for bulk writing.
    package func syncEachCommit() throws(LMDBError) {
        try check("mdb_env_set_flags", unsafe mdb_env_set_flags(pointer, UInt32(MDB_NOSYNC), 0))
    }

    /// Returns when every commit is on the disk.
    package func sync() throws(LMDBError) {
        try check("mdb_env_sync", unsafe mdb_env_sync(pointer, 1))
    }

    /// Frees the slots of readers whose process has ended; returns their number.
    @discardableResult package func clearStaleReaders() throws(LMDBError) -> Int {
        var dead: CInt = 0
        try check("mdb_reader_check", unsafe mdb_reader_check(pointer, &dead))
        return Int(dead)
    }

    /// Returns the last page and the transaction ID of the last commit.
    package func information() throws(LMDBError) -> Information {
        var info = unsafe MDB_envinfo()
        try check("mdb_env_info", unsafe mdb_env_info(pointer, &info))
        return unsafe Information(lastPage: info.me_last_pgno, lastTransaction: UInt64(info.me_last_txnid))
    }

    /// The size of a page in bytes.
    package func pageSize() throws(LMDBError) -> Int {
        var stat = MDB_stat()
        try check("mdb_env_stat", unsafe mdb_env_stat(pointer, &stat))
        return Int(stat.ms_psize)
    }

    /// The offset in bytes at which the last page ever used ends, which is the minimum size of the data file.
    package func usedBytes() throws(LMDBError) -> Int64 {
        Int64(try information().lastPage + 1) * Int64(try pageSize())
    }

    /// The maximum size of a key in bytes.
    package static let keySizeMax = 511

    /// Whether the loaded library has the file format of LMDB 0.9.
    package static var isVersionSupported: Bool { holdfast_lmdb_supported() != 0 }

    /// The version of the loaded library, such as `0.9.24`.
    package static var version: String {
        var major: CInt = 0
        var minor: CInt = 0
        var patch: CInt = 0
        _ = unsafe mdb_version(&major, &minor, &patch)
        return "\(major).\(minor).\(patch)"
    }
}
