internal import HoldfastBytes
internal import ReplayFormat
internal import ReplayStore

extension RowReader where Self: ~Copyable {
    /// Calls `body` with each verified row of the table `raft`, in the order of the keys.
    func forEachRaftRow(
        _ body: (RaftRows.Subject, _ key: [UInt8], _ fields: [UInt8]) throws(HoldfastError) -> Void
    ) throws(HoldfastError) {
        try scan(.raft) { (key, value) throws(HoldfastError) in
            let (subject, fields) = try format("A row of 'raft'") { () throws(FormatError) in
                (try RaftRows.decodeKey(key), try Row.open(value, key: key, in: .raft))
            }
            try body(subject, key, fields)
            return true
        }
    }
}

extension RaftRows.Applied {
    /// Decodes the row that stores the applied index; if the row is missing, the store has applied nothing.
    static func read(_ fields: [UInt8]?) throws(HoldfastError) -> Self {
        guard let fields else { return Self() }
        return try format("The applied index") { () throws(FormatError) in try Self(decoding: fields.span) }
    }

    var position: AppliedPosition { AppliedPosition(index: index, term: term) }
}

extension RaftRows.Session {
    static func read(_ fields: [UInt8]) throws(HoldfastError) -> Self {
        try format("A session") { () throws(FormatError) in try Self(decoding: fields.span) }
    }
}

extension Hash128 {
    var bytes: [UInt8] { [UInt8](bigEndian: high) + [UInt8](bigEndian: low) }
}
