import ArgumentParser
import HoldfastCore
import HoldfastPlatform
import HoldfastTextFormats

extension ExitStatus {
    var exitCode: ExitCode { ExitCode(rawValue) }
}

/// The error with which a subcommand fails: its exit code, its message, and the command to run next.
struct Failure: Error {
    var status: ExitStatus
    /// What happened and what to do, as text for a user.
    var message: String
    var next: String?
    /// The fields of the JSON error object that `--format json` prints on standard error.
    private var members: [(String, JSON)]

    /// Creates a failure; `code` is its name in the JSON error object, and defaults to the name of `status`.
    init(
        _ status: ExitStatus,
        code: String? = nil,
        _ message: String,
        next: String? = nil,
        _ more: [(String, JSON)] = []
    ) {
        self.status = status
        self.message = message
        self.next = next
        members = [("code", .string(code ?? "\(status)")), ("message", .string(message))] + more
    }

    /// The failure for damage in the store at `path`, which suggests a full check as the next command.
    static func damaged(_ path: String, _ message: String, _ more: [(String, JSON)] = []) -> Failure {
        Failure(.damaged, message, next: "holdfast check \(shellQuoted(path)) --level full", more)
    }

    init(_ error: HoldfastError) {
        var error = PlugSnapshot.opened?.explaining(error) ?? error
        if error.code == .notFound, let path = error.path, let refused = Self.refusal(path) { error = refused.at(path) }
        (status, next) = (error.status, error.next)
        var (message, more) = error.rendered()
        if error.code == .notFound, let path = error.path, let url = RemoteNode.intendedURL(path) {
            // Do not suggest `init`, which would create a directory with the name of the address.
            next = nil
            message =
                "There is no directory '\(path)'. If you mean a node, its URL must begin with http:// or https://, "
                + "as in \(url)."
        }
        error.message = message
        members = error.members + more
        self.message = message + (error.systemCall.map { " [\($0)]" } ?? "")
    }

    /// The permission error for an inaccessible `path`, which would otherwise be reported as a missing store.
    private static func refusal(_ path: String) -> HoldfastError? {
        do throws(SystemError) {
            _ = try FileSystem.identity(of: path)
            return nil
        } catch {
            let refused = HoldfastError(error)
            return refused.code == .notPermitted ? refused : nil
        }
    }

    /// The error for an input that cannot be opened or read.
    init(reading name: String?, _ error: SystemError) {
        let status = Self.status(ofReadError: error.number)
        self.init(status, "The input '\(name ?? "-")' cannot be read: \(error.description).")
    }

    /// The error for a file of settings that cannot be used.
    init(_ fault: TextFile.Fault) {
        self.init(fault.errorNumber.map(Self.status(ofReadError:)) ?? .usage, fault.description + ".")
    }

    private static func status(ofReadError number: CInt) -> ExitStatus {
        switch number {
        case 2, 20: .notFound
        case 1, 13: .notPermitted
        default: .ioFailed
        }
    }

    /// Adds fields to the JSON error object, replacing those with the same names.
    mutating func add(_ more: [(String, JSON)]) {
        members.removeAll { member in more.contains { $0.0 == member.0 } }
        members += more
    }

    /// Adds a sentence to the message, and fields to the JSON error object.
    mutating func append(_ sentence: String, _ more: [(String, JSON)] = []) {
        message += (message.contains("\n") ? "\n" : " ") + sentence
        add([("message", message.json)] + more)
    }

    /// The error as one line of JSON for standard error, including the suggested next command.
    var line: String {
        let next = next.map { [("next", JSON.string($0))] } ?? []
        return JSON.object([("error", .object(members + next))]).line
    }
}

/// The reader of standard output has closed the pipe, which is not a failure.
struct ClosedPipe: Error {}

extension HoldfastTool {
    /// The name of the running subcommand, which is the first argument after the program's name.
    static var subcommand: String? { CommandLine.arguments.dropFirst().first }

    /// Whether the command line asks for JSON; found without the parser, because the parser can fail.
    static var wantsJSON: Bool {
        let words = CommandLine.arguments.dropFirst().prefix { $0 != "--" }
        for (word, next) in zip(words, words.dropFirst() + [""]) where word.hasPrefix("--format") {
            if word == "--format=json" || word == "--format=jsonl" { return true }
            if word == "--format", !next.isEmpty { return next == "json" || next == "jsonl" }
        }
        return false
    }

    /// Whether notices on standard error may be plain text; false if JSON was requested and it is not a terminal.
    static var takesText: Bool { !wantsJSON || File.standardError.isTerminal }

    /// Prints a warning on standard error, as text or as JSON.
    static func warn(_ text: String) {
        errorOutput(takesText ? "holdfast: \(printable(text))" : JSON.object([("warning", text.json)]).line)
    }

    /// Prints the error, and ends the process with its exit code or signal.
    static func end(with error: any Error) -> Never {
        switch error {
        // Exit silently during shell completion, because a message would appear in the middle of the user's input.
        case _ where subcommand == "---completion" && exitCode(for: error) != .success:
            exit(withError: ExitCode.failure)
        case let interrupted as Interrupted:
            report(interrupted.failure)
            System.end(bySignal: interrupted.signal)
        case is ClosedPipe: exit(withError: ExitCode.success)
        case _ where exitCode(for: error) == .success && message(for: error).hasPrefix("OVERVIEW: "):
            try? Output().print([wrappingUsage(message(for: error))])
            exit(withError: ExitCode.success)
        case _ where error is ExitCode || exitCode(for: error) == .success: exit(withError: error)
        default:
            let failure = failure(for: error)
            report(failure)
            exit(withError: failure.status.exitCode)
        }
    }

    /// The message and the exit code for an error.
    static func failure(for error: any Error) -> Failure {
        switch error {
        case let error as Failure: return error
        case let error as HoldfastError: return Failure(error)
        case let error as FailoverError: return Failure(HoldfastError(error))
        case let error as SystemError: return Failure(HoldfastError(error))
        default:
            let said = message(for: error)
            // The parser's own text says what is wrong. Outside JSON, add the usage and the help command.
            let text = wantsJSON ? said : wrappingUsage(String(fullMessage(for: error).trimmingPrefix("Error: ")))
            let valid = Advice.validValuesHint(said).map { ". \($0)" } ?? ""
            return Failure(
                exitCode(for: error) == .validationFailure ? .usage : .other,
                text.replacing(said, with: said + valid, maxReplacements: 1)
            )
        }
    }

    /// Wraps the usage line of a parser message between options, because the parser leaves it on one line.
    private static func wrappingUsage(_ text: String) -> String {
        text.split(separator: "\n", omittingEmptySubsequences: false).flatMap { line -> [String] in
            guard line.hasPrefix("USAGE: ") || line.hasPrefix("Usage: ") else { return [String(line)] }
            // Join each option to its value with a no-break space, so that wrapping does not separate them.
            let joined = String(line).replacing(" <", with: "\u{A0}<")
            let lines = wrapped(joined, to: (Output.terminalColumns ?? 80) - 7)
            return (lines.prefix(1) + lines.dropFirst().map { "       " + $0 }).map {
                $0.replacing("\u{A0}", with: " ")
            }
        }.joined(separator: "\n")
    }

    private static func report(_ failure: Failure) {
        if wantsJSON {
            errorOutput(failure.line)
        } else {
            let width = File.standardError.terminalSize.flatMap { $0.columns > 0 ? $0.columns : nil }
            let text = "holdfast: \(printable(failure.message, keepingLines: true))"
            errorOutput(
                text.split(separator: "\n", omittingEmptySubsequences: false).flatMap { wrapped(String($0), to: width) }
                    .joined(separator: "\n")
            )
            if let next = failure.next { errorOutput("  \(printable(next))") }
        }
    }
}
