// Unsafe: other processes also change the table's memory; every access is in C, with atomic operations or under its
// mutex.

private import CHoldfastLMDB
private import Glibc

/// LMDB's table of readers, mapped from its lock file.
///
/// If another process has the table open, LMDB uses it as it is, even if the data file has been replaced since.
@safe final class ReaderTable: Sendable {
    private let address: UInt
    private let path: String

    /// The number of bytes to map, which exceeds the size of a lock file with 126 reader slots.
    private static let bytesMax = 64 << 10

    private var memory: UnsafeMutableRawPointer {
        guard let memory = unsafe UnsafeMutableRawPointer(bitPattern: address) else {
            preconditionFailure("a table has an address")
        }
        return unsafe memory
    }

    /// Maps the lock file of the environment at `path`; returns nil if it does not exist or cannot be written.
    ///
    /// Call this before the environment is opened, because closing another descriptor of the file releases LMDB's own
    /// lock.
    init?(ofEnvironment path: String, isDirectory: Bool) {
        self.path = Self.file(path, isDirectory)
        let descriptor = unsafe open(self.path, O_RDWR | O_CLOEXEC | O_NOFOLLOW)
        guard descriptor >= 0 else { return nil }
        defer { close(descriptor) }
        guard let address = Self.map(descriptor) else { return nil }
        self.address = address
    }

    /// Maps the open lock file `descriptor`.
    init(_ descriptor: CInt, _ path: String) throws(LMDBError) {
        guard let address = Self.map(descriptor) else { throw LMDBError(call: "mmap", status: errno) }
        (self.address, self.path) = (address, path)
    }

    deinit { unsafe munmap(memory, Self.bytesMax) }

    static func file(_ path: String, _ isDirectory: Bool) -> String { path + (isDirectory ? "/lock.mdb" : "-lock") }

    private static func map(_ descriptor: CInt) -> UInt? {
        let mapped = unsafe mmap(nil, bytesMax, PROT_READ | PROT_WRITE, MAP_SHARED, descriptor, 0)
        return unsafe mapped == MAP_FAILED ? nil : UInt(bitPattern: mapped)
    }

    /// The number of slots; 0 for a table with an unknown layout.
    private var size: UInt32 {
        var status = stat()
        guard unsafe stat(path, &status) == 0, status.st_size >= 8192, unsafe holdfast_readers_known(memory) != 0 else {
            return 0
        }
        return holdfast_readers_size(min(Int64(status.st_size), Int64(Self.bytesMax)))
    }

    /// Sets the lock file's last transaction ID to `newest`, the ID of the data file's newest commit.
    ///
    /// Call it with the data file open for writing, before the first transaction. The two IDs differ if the data file
    /// was replaced while a reader was open, or if a writer was killed between its commit and the update of this table.
    func setLastTransaction(to newest: UInt64) {
        let size = size
        if size > 0 { unsafe holdfast_readers_align(memory, size, newest) }
    }

    /// Takes a reader slot for a PID, and returns the slot's index; nil if no slot is free.
    func acquireSlot(_ process: Int32) throws(LMDBError) -> CInt? {
        let index = unsafe holdfast_readers_enter(memory, size, process)
        if index == -EAGAIN { return nil }
        guard index >= 0 else { throw LMDBError(call: "pthread_mutex_lock", status: -index) }
        return index
    }

    /// Sets the commit that a slot pins.
    func pin(_ place: CInt, _ transaction: UInt64) { unsafe holdfast_readers_hold(memory, place, transaction) }

    func releaseSlot(_ place: CInt) { unsafe holdfast_readers_leave(memory, place) }
}
