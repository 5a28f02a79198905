internal import ReplayStore

/// The other members that a plug has heard from, which it keeps in a file so that a restart does not hide an absent one.
///
/// Without that record, a restarted leader would complete an upgrade while an older member is down, and a plug would
/// take its own clock for a majority.
struct KnownMembers: Sendable {
    static let fileName = "holdfast-members"
    private static let fileBytesMax = 64 << 10

    /// The members in the file that have not reported since this process started.
    private(set) var unheard: Set<String>
    /// Whether this plug is known to be its cluster's only member; this is persisted as an empty members file.
    var isOnlyMember: Bool
    /// When the unheard members are considered removed, on the steady clock.
    private let expiry: Int64

    /// Reads the file; a missing or unreadable one names no member, but does not rule one out.
    init(in directory: ReplicaDirectory, now: Int64) {
        let text = try? directory.text(of: Self.fileName, atMost: Self.fileBytesMax)
        unheard = Set(text?.split(separator: "\n").map(String.init) ?? [])
        isOnlyMember = text == ""
        expiry = now + PluggedEngine.memberExpiryMilliseconds
    }

    /// The contents of the file, given the other members that have reported; nil if there must be no file.
    func text(adding heard: some Sequence<String>) -> String? {
        let names = unheard.union(heard).sorted()
        return names.isEmpty && !isOnlyMember ? nil : names.map { $0 + "\n" }.joined()
    }

    /// Replaces the file with a result of ``text(adding:)``.
    static func store(_ text: String?, in directory: ReplicaDirectory) throws(HoldfastError) {
        if let text { try directory.write(text, to: fileName) } else { directory.remove(fileName) }
    }

    /// Records that a member has reported, or was forgotten.
    mutating func settle(_ member: String) { unheard.remove(member) }

    mutating func expire(now: Int64) { if now >= expiry { unheard = [] } }
}
