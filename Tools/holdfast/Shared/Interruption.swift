import ArgumentParser
import Glibc
import HoldfastCore
import HoldfastPlatform
import HoldfastTextFormats

/// The error with which a subcommand exits after a signal, including a report of what it has done.
struct Interrupted: Error {
    var signal: CInt
    var failure: Failure

    /// Creates the error; `report` says how far the subcommand got, and follows "Interrupted by SIGINT:" or the like.
    init(by signal: CInt, _ report: String, next: String? = nil, _ members: [(String, JSON)] = []) {
        self.signal = signal
        let name = Interruption.names[signal] ?? "signal \(signal)"
        failure = Failure(.other, code: "interrupted", "Interrupted by \(name): \(report)", next: next, members)
    }
}

/// A subcommand that a signal can safely end at any moment, but that may leave partial results to tell the user about.
protocol Interruptible: ParsableCommand {
    /// What is on the disk after a signal, and how to continue; nil if the command changes nothing.
    var afterInterruption: String? { get }
}

/// Catches SIGHUP, SIGINT and SIGTERM, so that a subcommand can stop at a safe point; a second signal ends the process.
final class Interruption: Sendable {
    static let names = [SIGHUP: "SIGHUP", SIGINT: "SIGINT", SIGTERM: "SIGTERM"]

    /// The signals to catch; one that is ignored, as under `nohup`, stays ignored.
    static var signals: [CInt] { names.keys.filter { !System.isIgnored(signal: $0) } }

    private let first = Lock<CInt?>(nil)

    /// Starts to catch the signals, and calls `notify` with the number of the first one that arrives.
    init(notify: @escaping @Sendable (CInt) -> Void = { _ in }) async {
        let signals = await Signals(Self.signals)
        // This task runs until the process ends.
        Task {
            defer { withExtendedLifetime(signals) {} }
            for await number in signals.numbers {
                guard signal == nil else { System.end(bySignal: number) }
                first.withLock { $0 = number }
                notify(number)
            }
        }
    }

    /// The first signal; nil if none has arrived.
    var signal: CInt? { first.withLock { $0 } }

    /// Installs a handler that prints the progress and `report` at the first signal, and then exits.
    static func report(_ report: String) async {
        _ = await Interruption { number in
            let rows = PassProgress.copiedPercent.map { "it had done \($0) % of the copy. " }
            end(with: Interrupted(by: number, (rows ?? "the command did not finish. ") + report))
        }
    }

    /// Prints the report, and ends the process.
    static func end(with interrupted: Interrupted) -> Never {
        // Printing the report would block if standard error is full, so let a further signal kill the process.
        if !File.standardError.takesMore {
            for signal in names.keys { System.terminate(onSignal: signal) }
        }
        HoldfastTool.end(with: interrupted)
    }

    /// The report after a signal has interrupted the creation of a store or a backup in `directory`.
    static func leftIncomplete(_ directory: String) -> String {
        "Its source is unchanged. '\(directory)' may hold an incomplete copy: remove what was written there, and run "
            + "the command again."
    }
}
