import Glibc
import HoldfastBytes
import HoldfastCore
import HoldfastPlatform
import HoldfastStoreTools
import RaftApply

/// A snapshot file of a `RaftPlug` that the command line names in place of a store.
///
/// The plug writes a store's data file and a trailer. An application may put its own data before them.
struct PlugSnapshot: Sendable {
    /// The path as the user gave it.
    let path: String
    /// The trailer; nil if it is damaged or was cut off.
    let trailer: SnapshotFile?
    /// The offsets of the store's data file within the file.
    let range: Range<Int64>
    let fileBytes: Int64
    /// An open file that begins with the store's data file, once ``open(_:)`` has returned.
    private var data: File

    /// The subcommands that accept a snapshot; to the others, it is a path without a store.
    static let subcommands = [
        "info", "check", "dump", "queues", "stats", "records", "get", "lost", "history", "snapshot", "digest",
        "dlq list", "dlq show", "dlq export", "region status",
    ]

    /// The data is read through its descriptor, because a copy has no name, and an engine may replace the original.
    static let descriptors = "/proc/self/fd"
    private static let cache = Lock<PlugSnapshot?>(nil)

    /// The snapshot that the running subcommand reads; none reads more than one.
    static var opened: PlugSnapshot? { cache.withLock { $0 } }

    /// The path under which the library reads the data, and which its messages name.
    var dataPath: String { "\(Self.descriptors)/\(data.descriptor)" }

    /// Opens a snapshot for reading; returns nil if `path` is none, or if the running subcommand accepts none.
    static func open(_ path: String) throws(HoldfastError) -> PlugSnapshot? {
        if let opened, opened.path == path { return opened }
        let words = CommandLine.arguments.dropFirst()
        guard subcommands.contains(where: { words.starts(with: $0.split(separator: " ").map(String.init)) }),
            var snapshot = try system({ () throws(SystemError) in try PlugSnapshot(recognising: path) })
        else { return nil }
        try snapshot.trailer?.checkVersion()
        if snapshot.range.lowerBound > 0 { snapshot.data = try snapshot.copyData() }
        cache.withLock { [snapshot] in $0 = snapshot }
        return snapshot
    }

    /// Finds the parts of a snapshot, also of a damaged one; returns nil if `path` is something else.
    init?(recognising path: String) throws(SystemError) {
        guard !FileSystem.isDirectory(path), FileSystem.exists(path) else { return nil }
        let file: File
        do throws(SystemError) {
            file = try File.openAnnounced(path)
        } catch {
            guard error.number == EACCES else { return nil }
            throw error
        }
        self.path = path
        data = file
        fileBytes = try file.size()
        guard let (trailer, end) = try SnapshotFile.find(in: file) else {
            // A store's own data file has no trailer either. It is not damaged, and must be read with its journal.
            let isStoreFile =
                path.split(separator: "/").last == DataFile.name[...]
                || fileBytes % Int64(System.pageSize) == 0 && (try? DataFile.inspect(path)) != nil
            guard !isStoreFile, Self.hasDataFile(file, at: 0) else { return nil }
            self.trailer = nil
            range = 0..<fileBytes
            return
        }
        self.trailer = trailer
        let start = max(0, end - Int64(clamping: trailer.manifest.bytes))
        let hasWrongSize = !Self.hasDataFile(file, at: start) && Self.hasDataFile(file, at: 0)
        range = (hasWrongSize ? 0 : start)..<end
    }

    /// Whether a data file begins at `offset`, judging by the magic number in LMDB's first meta page.
    static func hasDataFile(_ file: File, at offset: Int64) -> Bool {
        (try? file.read(atMost: 4, at: offset + 16)) == [0xDE, 0xC0, 0xEF, 0xBE]
    }

    /// Copies the store's data to a temporary file, because a reader expects the first page at offset 0.
    private func copyData() throws(HoldfastError) -> File {
        let directory = System.temporaryDirectory
        do throws(SystemError) {
            let copy = try File.temporary(in: directory)
            for offset in stride(from: range.lowerBound, to: range.upperBound, by: 1 << 20) {
                try copy.write(try data.read(atMost: Int(min(range.upperBound - offset, 1 << 20)), at: offset))
            }
            return copy
        } catch {
            throw HoldfastError(
                code: .ioFailed,
                message:
                    "'\(path)' begins with the application's data, so the plug's part must be copied to "
                    + "'\(directory)', which failed: \(error.description). Set TMPDIR to a writable directory with "
                    + "room for \(range.count) bytes."
            )
        }
    }

    /// Opens the store's data, even if the trailer is missing or contradicts it.
    func openReader() throws(HoldfastError) -> StoreReader {
        do throws(HoldfastError) {
            return try StoreReader.open(Self.descriptors, file: "\(data.descriptor)")
        } catch {
            // A wrong size explains the error better than the first page that is affected.
            try verifySize()
            throw error.code == .notFound ? damage("its meta pages are empty") : error
        }
    }

    /// Throws `damaged` unless the file has a trailer, and as much data as that says.
    func verifySize() throws(HoldfastError) {
        guard let bytes = trailer?.manifest.bytes else {
            throw damage("it does not end with a valid trailer, so it is truncated, or other data follows it")
        }
        guard bytes == range.count else {
            throw damage("it has \(range.count) bytes of data, but its trailer says \(bytes)")
        }
    }

    /// Reads all data, and throws `damaged` unless it has the size and the checksum that the trailer says.
    func verify() throws(HoldfastError) {
        try verifySize()
        let found = try StoreSnapshot.checksum(dataPath, bytesMax: range.count)
        guard found.checksum.text == trailer?.manifest.checksum else {
            throw damage("its data does not match the checksum in its trailer")
        }
    }

    private func damage(_ cause: String) -> HoldfastError {
        HoldfastError(code: .damaged, message: "The snapshot '\(path)' is damaged: \(cause).").at(Self.descriptors)
    }
}
