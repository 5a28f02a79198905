private import FoundationEssentials
private import Glibc
private import HoldfastBytes
package import HoldfastPlatform
package import ReplayStore

/// The trailer of a snapshot file that a ``RaftPlug`` writes.
///
/// The file consists of the store's data file, this value as JSON, and the length of the JSON in 8 bytes.
package struct SnapshotFile: Codable, Sendable {
    package var manifest: SnapshotManifest
    /// The name of the store from which the snapshot was taken, such as `store-1`, in its member's replica directory.
    var store: String
    /// Whether the snapshot is installed even over a newer state.
    package var isRollback: Bool
    /// The index through which the snapshot covers every entry, including those that are not commands; nil if unknown.
    package var processedIndex: UInt64?

    /// Other releases read and write this JSON, so a key never changes, and a new property must be optional.
    private enum CodingKeys: String, CodingKey {
        case manifest = "manifest"
        case store = "store"
        case isRollback = "isRollback"
        case processedIndex = "processedIndex"
    }

    private static let trailerBytesMax = 1 << 16

    /// Appends this trailer to the data file at `path`, and syncs the file.
    func append(to path: String) throws(HoldfastError) {
        guard let json = try? JSONEncoder().encode(self) else { preconditionFailure("a manifest cannot be encoded") }
        var bytes = Array(json)
        bytes.append(bigEndian: UInt64(json.count))
        try system { () throws(SystemError) in
            let file = try File(appendingTo: path)
            try file.write(bytes)
            try file.sync()
        }
    }

    /// Reads the trailer at the end of a file, and the offset at which it begins; returns nil if there is no valid one.
    package static func find(in file: File) throws(SystemError) -> (trailer: Self, offset: Int64)? {
        let end = max(0, try file.size() - 8)
        let length = try file.read(atMost: 8, at: end).reduce(0) { $0 << 8 | UInt64($1) }
        guard length <= min(UInt64(trailerBytesMax), UInt64(end)) else { return nil }
        let offset = end - Int64(length)
        let json = try file.read(atMost: Int(length), at: offset)
        return (try? JSONDecoder().decode(Self.self, from: Data(json))).map { ($0, offset) }
    }

    /// Throws `formatTooNew` if the snapshot needs a newer release.
    package func checkVersion() throws(HoldfastError) { try manifest.checkVersion() }

    /// Reads the trailer of a snapshot file.
    init(of path: String) throws(HoldfastError) {
        let isDirectory = FileSystem.exists(path + "/.")
        let found = try system { () throws(SystemError) in
            isDirectory ? nil : try Self.find(in: try File(regular: path, O_RDONLY))
        }
        guard let file = found?.trailer, found?.offset == Int64(exactly: file.manifest.bytes) else {
            throw HoldfastError(
                code: .damaged,
                message:
                    "'\(path)' is not a complete snapshot of a RaftPlug. Nothing was changed. Pass exactly the file that "
                    + "the plug's 'snapshot' wrote, without the application's data. If you did, fetch it again."
            )
        }
        self = file
    }

    init(_ manifest: SnapshotManifest, store: String, isRollback: Bool, processedIndex: UInt64? = nil) {
        self.manifest = manifest
        self.store = store
        self.isRollback = isRollback
        self.processedIndex = processedIndex
    }

    /// Copies the store's file out of a snapshot; `copy` must not exist yet.
    func copyStore(from path: String, to copy: String) throws(HoldfastError) {
        try system { () throws(SystemError) in
            let (source, copy) = (try File(path, O_RDONLY), try File(copy, O_RDWR | O_CREAT | O_EXCL))
            var left = manifest.bytes
            while left > 0, case let piece = try source.read(atMost: Int(min(left, 1 << 20))), !piece.isEmpty {
                try copy.write(piece)
                left -= UInt64(piece.count)
            }
            try copy.sync()
        }
    }
}
