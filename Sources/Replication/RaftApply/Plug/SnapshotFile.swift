private import Bytes
private import FoundationEssentials
private import Glibc
internal import Platform
internal import ReplayStore

/// The trailer of a snapshot file that a ``RaftPlug`` writes.
///
/// The file consists of the store's data file, this value as JSON, and the length of the JSON in 8 bytes.
struct SnapshotFile: Codable {
    var manifest: SnapshotManifest
    /// The name of the store from which the snapshot was taken, such as `store-1`, in its member's replica directory.
    var store: String
    /// Whether the snapshot is installed even over a newer state.
    var isRollback: Bool
    /// The index through which the snapshot covers every entry, including those that are not commands; nil if unknown.
    var processedIndex: UInt64?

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

    /// Reads the trailer of a snapshot file.
    init(of path: String) throws(HoldfastError) {
        let json = try system { () throws(SystemError) -> [UInt8] in
            let file = try File(regular: path, O_RDONLY)
            let size = try file.size()
            let length = try file.read(atMost: 8, at: max(0, size - 8)).reduce(0) { $0 << 8 | UInt64($1) }
            guard length <= min(UInt64(Self.trailerBytesMax), UInt64(max(0, size - 8))) else { return [] }
            return try file.read(atMost: Int(length), at: size - 8 - Int64(length))
        }
        guard let file = try? JSONDecoder().decode(Self.self, from: Data(json)) else {
            throw HoldfastError(
                code: .damaged,
                message: "'\(path)' is not a complete snapshot of a RaftPlug. Nothing was changed. Fetch it again."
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
