/// The other members that a plug has heard from, which it keeps in a file so that a restart does not hide an absent one.
///
/// Without that record, a restarted plug would complete an upgrade while an older member is down, and would take its own
/// clock for a majority.
struct KnownMembers: Sendable {
    static let fileName = "holdfast-members"
    private static let fileBytesMax = 64 << 10

    /// The members in the file that have not reported since this process started.
    private(set) var unheard: Set<String>
    /// When the unheard members are considered removed, on the steady clock.
    private let expiry: Int64

    /// Reads the file; a missing or unreadable one names no member.
    init(in directory: ReplicaDirectory, now: Int64) {
        let text = (try? directory.text(of: Self.fileName, atMost: Self.fileBytesMax)) ?? ""
        unheard = Set(text.split(separator: "\n").map(String.init))
        expiry = now + PluggedEngine.memberExpiryMilliseconds
    }

    /// Records that a member has reported, or was forgotten.
    mutating func settle(_ member: String) { unheard.remove(member) }

    mutating func expire(now: Int64) { if now >= expiry { unheard = [] } }
}
