package import HoldfastTesting
internal import RaftApply
internal import ReplayStore

/// A command without its envelope, for a conformance suite.
package struct ConformanceCommand: Sendable, Hashable {
    /// The number that identifies the type of the command, which is at least `CommandEnvelope/firstKind`.
    package var kind: UInt8
    /// The command's data, without the envelope.
    package var payload: [UInt8]

    /// Creates a command.
    package init(kind: UInt8, payload: [UInt8]) {
        self.kind = kind
        self.payload = payload
    }
}

/// The commands of a state machine that a conformance suite applies.
///
/// The suite treats the state machine as a counter, whose value changes by exactly one each time ``step`` is executed.
/// That is how it detects a command that is executed twice or not at all.
package protocol ConformanceCommands: Sendable {
    /// The commands that initialise the state machine, which the suite applies before any others.
    var setUp: [ConformanceCommand] { get }
    /// A command that changes the counter by one each time that it is executed.
    ///
    /// It must be possible to execute this command at least 2,000 times after the set-up commands.
    var step: ConformanceCommand { get }
    /// A command that changes nothing, and whose outcome contains the current value of the counter.
    var look: ConformanceCommand { get }
    /// A command that the machine refuses in every state after the set-up.
    ///
    /// The machine must return the refusal as an outcome instead of throwing, and that outcome must differ from the
    /// outcome of `step`.
    var refused: ConformanceCommand { get }
    /// A random command, which the machine may refuse.
    func any(_ random: inout SplitMix64) -> ConformanceCommand
    /// Returns a command that changes the counter by one and has a payload of at least `bytes` bytes, or nil if the
    /// machine has no such command.
    func large(_ bytes: Int) -> ConformanceCommand?
    /// Decodes the value of the counter from an outcome of ``look``; nil for any other outcome.
    func value(_ outcome: [UInt8]) -> Int?
}
