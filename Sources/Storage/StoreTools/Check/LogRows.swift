internal import HoldfastBytes
internal import ReplayFormat

/// Collects the rows of a replica's table `raft`, and checks that they are consistent with each other.
struct LogRows {
    private struct Session: Hashable {
        var high: UInt64
        var low: UInt64

        init(_ bytes: RaftRows.SessionBytes) { (high, low) = bytes }
    }

    private var applied: RaftRows.Applied?
    private var sessions: [Session: RaftRows.Session] = [:]
    /// For each client session, the sequence numbers of the commands with a stored outcome or a stored part.
    private var sequences: [Session: Set<UInt64>] = [:]
    private var sum = Hash128.zero
    private var partBytes: UInt64 = 0
    private var digests: [UInt64] = []

    private static let digestsMax = 64

    mutating func addRow(_ key: [UInt8], _ fields: [UInt8]) throws(FormatError) {
        switch try RaftRows.decodeKey(key) {
        case .applied:
            applied = try RaftRows.Applied(decoding: fields.span)
            return
        case .digest(let index): return digests.append(index)
        case .session(let session): sessions[Session(session)] = try RaftRows.Session(decoding: fields.span)
        case .outcome(let session, let sequence): sequences[Session(session), default: []].insert(sequence)
        case .part(let session, let sequence, _):
            sequences[Session(session), default: []].insert(sequence)
            partBytes &+= UInt64(fields.count)
        }
        sum = sum &+ RaftRows.hash(key, fields)
    }

    /// A message for each inconsistency between the rows.
    var contradictions: [String] {
        guard let applied else {
            let isEmpty = sessions.isEmpty && sequences.isEmpty && digests.isEmpty
            return isEmpty ? [] : ["Sessions or digests exist, but the row of the last applied entry is missing."]
        }
        var found: [String] = []
        if sum != applied.sum {
            found.append("The checksum of the sessions differs from the one in the row of the last applied entry.")
        }
        if partBytes != applied.stagedBytes {
            found.append("The staged parts have \(partBytes) bytes, but the counter says \(applied.stagedBytes).")
        }
        if digests.count > Self.digestsMax {
            found.append("\(digests.count) digests are stored; the maximum is \(Self.digestsMax).")
        }
        let last = max(
            digests.max() ?? 0,
            sessions.values.map(\.lastIndex).max() ?? 0,
            sessions.keys.map(\.high).max() ?? 0
        )
        if last > applied.index {
            found.append("A row refers to log entry \(last), but the last applied one is \(applied.index).")
        }
        for (session, sequences) in sequences {
            guard let row = sessions[session] else {
                found.append("Outcomes or parts exist for a session that is missing.")
                continue
            }
            guard let first = sequences.min(), first < row.respondedBelow else { continue }
            found.append(
                "The outcome of command \(first) is still stored, but its client has acknowledged all commands below "
                    + "\(row.respondedBelow)."
            )
        }
        return found
    }
}
