internal import RaftApply
internal import ReplayStore

/// A command without its envelope, for a conformance suite.
public struct ConformanceCommand: Sendable, Hashable {
    /// The kind, at least ``CommandEnvelope/firstKind``.
    public var kind: UInt8
    /// The command's data, without the envelope.
    public var payload: [UInt8]

    /// Creates a command.
    public init(kind: UInt8, payload: [UInt8]) {
        self.kind = kind
        self.payload = payload
    }
}

/// The commands of a state machine that a conformance suite applies.
///
/// The suite treats the state machine as a counter, whose value changes by exactly one each time ``step`` is executed.
/// That is how it detects a command that is executed twice or not at all.
public protocol ConformanceCommands: Sendable {
    /// The commands that the suite applies first, before any step.
    var setUp: [ConformanceCommand] { get }
    /// A command that changes the value by one each time that it is executed.
    ///
    /// At least 2,000 steps must be possible after the set-up.
    var step: ConformanceCommand { get }
    /// A command that changes nothing, and whose outcome contains the value.
    var look: ConformanceCommand { get }
    /// A command that the machine refuses in every state after the set-up.
    ///
    /// The refusal is an outcome, and differs from the outcome of a step.
    var refused: ConformanceCommand { get }
    /// A random command, which the machine may refuse.
    func any(_ random: inout SplitMix64) -> ConformanceCommand
    /// A step whose payload has at least `bytes` bytes; nil if the machine has no such step.
    func large(_ bytes: Int) -> ConformanceCommand?
    /// The value in an outcome of ``look``; nil for any other outcome.
    func value(_ outcome: [UInt8]) -> Int?
}
