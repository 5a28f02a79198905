// Unsafe: open and fcntl take pointers, which are valid for the call.

private import Glibc
private import HoldfastPlatform

/// A slot in an environment's reader table, which pins a snapshot for reading the file's pages without LMDB.
///
/// While this object exists, no writer overwrites a page of the pinned commit.
///
/// LMDB registers a reader under its PID, and considers it alive while the corresponding byte of the lock file is
/// locked. Processes in two containers can have the same PID, and the second one could then not read. So this reader
/// registers under a random number above the range of real PIDs.
package final class ReaderSlot: Sendable {
    private let descriptor: CInt
    private let table: ReaderTable
    private let place: CInt

    /// One more than the highest PID that Linux can assign.
    private static let processesEnd: pid_t = 1 << 22

    /// Registers a reader that protects all pages until ``pin(_:)`` sets the commit.
    ///
    /// The environment in the directory `path` must not be open in this process.
    package init(_ path: String, readersMax: Int) throws(LMDBError) {
        let file = ReaderTable.file(path, true)
        let descriptor = unsafe open(file, O_RDWR | O_CLOEXEC | O_NOFOLLOW)
        guard descriptor >= 0 else { throw LMDBError(call: "open", status: errno) }
        do throws(LMDBError) {
            // LMDB initialises the table if no process has it open. The shared lock that is taken next prevents LMDB
            // from reinitialising it once this environment is closed.
            let environment = try File.announcing(in: path) { () throws(LMDBError) in
                try Environment(
                    path: path,
                    access: .readOnly,
                    mapSizeBytes: nil,
                    databasesMax: 1,
                    readersMax: readersMax
                )
            }
            try Self.lock(descriptor, kind: F_RDLCK, byte: 0, call: F_OFD_SETLKW)
            let process = try Self.claimPseudoPID(descriptor)
            table = try ReaderTable(descriptor, file)
            var place = try table.acquireSlot(process)
            if place == nil {
                try environment.clearStaleReaders()
                place = try table.acquireSlot(process)
            }
            guard let place else { throw LMDBError.readersFull }
            self.place = place
            withExtendedLifetime(environment) {}
        } catch {
            close(descriptor)
            throw error
        }
        self.descriptor = descriptor
    }

    deinit {
        table.releaseSlot(place)
        close(descriptor)
    }

    /// Pins the snapshot of the commit with the ID `transaction`, so that writers do not reuse its pages.
    ///
    /// That commit must have been the newest one at some time since this object was created.
    package func pin(_ transaction: UInt64) { table.pin(place, transaction) }

    /// Claims an unused pseudo-PID by locking its byte in the lock file.
    private static func claimPseudoPID(_ descriptor: CInt) throws(LMDBError) -> pid_t {
        while true {
            let number = pid_t.random(in: processesEnd...pid_t.max)
            do throws(LMDBError) {
                try lock(descriptor, kind: F_WRLCK, byte: off_t(number), call: F_OFD_SETLK)
                return number
            } catch {
                guard error.status == EAGAIN || error.status == EACCES else { throw error }
            }
        }
    }

    private static func lock(_ descriptor: CInt, kind: CInt, byte: off_t, call: CInt) throws(LMDBError) {
        var range = flock()
        range.l_type = Int16(kind)
        range.l_whence = Int16(SEEK_SET)
        range.l_start = byte
        range.l_len = 1
        while unsafe fcntl(descriptor, call, &range) != 0 {
            guard errno == EINTR else { throw LMDBError(call: "fcntl", status: errno) }
        }
    }
}

private let F_OFD_SETLK: CInt = 37
private let F_OFD_SETLKW: CInt = 38
