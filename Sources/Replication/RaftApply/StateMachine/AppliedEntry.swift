/// The outcome of an entry.
package struct AppliedEntry: Sendable, Hashable {
    /// The index of the entry.
    package var index: UInt64
    /// The identity of the proposal; nil for a skipped entry.
    package var id: ProposalID?
    /// The outcome of the proposal.
    package var outcome: ProposalOutcome

    /// Creates a result.
    package init(index: UInt64, id: ProposalID?, outcome: ProposalOutcome) {
        self.index = index
        self.id = id
        self.outcome = outcome
    }
}

/// The outcome of a proposal.
package enum ProposalOutcome: Sendable, Hashable {
    /// The command was executed, by this entry or by an earlier copy; the bytes are the encoded response.
    case executed([UInt8])
    /// It is unknown whether the command was executed, because its session or its cached outcome has been deleted.
    case sessionExpired
    /// The command was not executed, because its session has too many commands in flight, or the stored parts of split
    /// commands have reached their size limit.
    case overloaded
    /// The command was not executed: parts of it are missing.
    case partMissing
    /// The entry is one part of a command that was split across entries, and is stored until the last part arrives.
    case staged
    /// The entry had been applied before.
    case skipped
}
