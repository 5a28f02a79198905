/// Describes a snapshot: how to fetch it, how to verify it, and from which index to continue.
public struct SnapshotManifest: Sendable, Hashable, Codable {
    /// The version of the manifest; newer versions are refused.
    public var version: Int
    /// The identity of the snapshot's log, as hexadecimal digits.
    public var cluster: String
    /// The index of the last entry whose effects are in the snapshot.
    public var index: UInt64
    /// The Raft term of the entry at ``index``; 0 if the engine does not provide it.
    public var term: UInt64
    /// The digest of the state, as ``FailoverStateMachine/digest()`` gives it.
    public var digest: String
    /// The size of the file, in bytes.
    public var bytes: UInt64
    /// XXH3-128 of the XXH3-128 hashes of each MiB of the file, as 32 hexadecimal digits.
    public var checksum: String
    /// The member that wrote the snapshot.
    public var member: String
    /// The location under which a ``SnapshotTransport`` finds the file.
    public var location: String

    /// Other releases read and write this JSON, so a key never changes, and a new property must be optional.
    private enum CodingKeys: String, CodingKey {
        case version = "version"
        case cluster = "cluster"
        case index = "index"
        case term = "term"
        case digest = "digest"
        case bytes = "bytes"
        case checksum = "checksum"
        case member = "member"
        case location = "location"
    }

    /// The version that this module writes: 1.
    public static let currentVersion = 1

    /// Creates a manifest.
    public init(
        version: Int = currentVersion,
        cluster: String,
        index: UInt64,
        term: UInt64,
        digest: String,
        bytes: UInt64,
        checksum: String,
        member: String = "",
        location: String = ""
    ) {
        self.version = version
        self.cluster = cluster
        self.index = index
        self.term = term
        self.digest = digest
        self.bytes = bytes
        self.checksum = checksum
        self.member = member
        self.location = location
    }
}
