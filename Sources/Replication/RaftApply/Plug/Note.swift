private import FoundationEssentials

/// A log entry that coordinates the members instead of changing the state machine.
///
/// Later versions may add other kinds, which this version ignores.
enum Note: Codable {
    /// A no-op whose index serves as the barrier for a linearizable read; the random number makes it unique.
    case read(UInt64)
    /// `leads` says whether the member does the leader's work because the engine names it, which counts as a claim.
    /// Old logs have reports without it.
    case report(MemberReport, leads: Bool?)
    case forget(String)
    /// The process with this ID claims the leadership, or renews its claim; see ``LeaderClaims``.
    case lead(UInt64, after: UInt64?, term: UInt64?)

    /// The kinds of note.
    ///
    /// Other releases read and write this JSON, so a key never changes, and a new associated value must be optional.
    enum CodingKeys: String, CodingKey, CaseIterable {
        case read = "read"
        case report = "report"
        case forget = "forget"
        case lead = "lead"
    }

    private enum ReadCodingKeys: String, CodingKey {
        case _0 = "_0"
    }

    private enum ReportCodingKeys: String, CodingKey {
        case _0 = "_0"
        case leads = "leads"
    }

    private enum ForgetCodingKeys: String, CodingKey {
        case _0 = "_0"
    }

    private enum LeadCodingKeys: String, CodingKey {
        case _0 = "_0"
        case after = "after"
        case term = "term"
    }

    /// Encodes the note as a log entry: the byte 0, followed by JSON.
    func encoded() -> [UInt8] {
        guard let json = try? JSONEncoder().encode(self) else { preconditionFailure("a note cannot be encoded") }
        return [0] + json
    }

    /// Decodes a log entry that begins with the byte 0; returns nil for a kind that this version does not know.
    ///
    /// - Throws: `DecodingError` if the entry is not a JSON object, or if the fields of a known kind are invalid.
    static func decode(_ entry: [UInt8]) throws -> Note? {
        try JSONDecoder().decode(KnownNote.self, from: Data(entry.dropFirst())).note
    }
}

/// Distinguishes an unknown kind from invalid fields, for both of which the synthesised decoder throws.
private struct KnownNote: Decodable {
    let note: Note?

    init(from decoder: any Decoder) throws {
        let kinds = try decoder.container(keyedBy: Note.CodingKeys.self).allKeys
        note = kinds.isEmpty ? nil : try Note(from: decoder)
    }
}
