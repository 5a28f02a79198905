private import FoundationEssentials

/// A log entry that coordinates the members instead of changing the state machine.
///
/// Later versions may add other kinds, which this version ignores.
enum Note: Codable {
    /// A no-op whose index serves as the barrier for a linearizable read; the random number makes it unique.
    case read(UInt64)
    /// `leads` says whether the member does the leader's work because the engine names it, which counts as a claim.
    /// Earlier versions omit it.
    case report(MemberReport, leads: Bool?)
    case forget(String)
    /// The process with this ID claims the leadership, or renews its claim; see ``LeaderClaims``.
    case lead(UInt64, after: UInt64?, term: UInt64?)

    /// Encodes the note as a log entry: the byte 0, followed by JSON.
    func encoded() -> [UInt8] {
        guard let json = try? JSONEncoder().encode(self) else { preconditionFailure("a note cannot be encoded") }
        return [0] + json
    }
}
