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

/// The commands from which a ``ConformanceLog`` is built.
package protocol ConformanceCommands: Sendable {
    /// The commands that initialise the state machine.
    var setUp: [ConformanceCommand] { get }
    /// A command that changes a counter by one, so that a test notices if it is executed twice or not at all.
    ///
    /// It must be possible to execute this command at least 2,000 times after the set-up commands.
    var step: ConformanceCommand { get }
    /// A random command, which the machine may refuse.
    func any(_ random: inout SplitMix64) -> ConformanceCommand
}
