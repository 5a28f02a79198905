import ArgumentParser
import FoundationEssentials
import HoldfastCore
import HoldfastPlatform
import HoldfastTextFormats

enum Format: String, CaseIterable, ExpressibleByArgument, Sendable {
    case table, json, jsonl, csv

    var isJSON: Bool { self == .json || self == .jsonl }
}

/// The values of `--format` for a subcommand that does not offer CSV, because CSV would lose information.
enum StreamFormat: String, CaseIterable, ExpressibleByArgument, Sendable {
    case table, json, jsonl

    var format: Format { Format(rawValue: rawValue) ?? .jsonl }
}

/// The option `--format`, which every subcommand with a result has.
struct FormatOption: ParsableArguments {
    @Option(
        help: """
            Default: a table on a terminal, otherwise JSON with one line for each item of a list. With json and \
            jsonl, errors are JSON on standard error.
            """
    )
    var format: Format?

    /// The format for a subcommand whose result is one object.
    var forObject: Format { format ?? (Output.isTerminal ? .table : .json) }
    /// The format for a subcommand whose result is a list.
    var forList: Format { format ?? (Output.isTerminal ? .table : .jsonl) }
}

extension File {
    static let standardOutput = File(adopting: 1, path: "standard output")
    static let standardError = File(adopting: 2, path: "stderr")
}

/// Standard output, buffered.
final class Output {
    static var isTerminal: Bool { File.standardOutput.isTerminal }

    /// The width of the terminal; nil if standard output is not a terminal, or its size is unknown.
    static let terminalColumns = File.standardOutput.terminalSize.flatMap { $0.columns > 0 ? $0.columns : nil }

    private let file = File.standardOutput
    private var buffer: [UInt8] = []
    /// The number of bytes that have been written to standard output.
    private(set) var taken = 0
    /// The number of bytes that have been printed, including those still in the buffer.
    var printed: Int { taken + buffer.count }

    /// Prints a line; the buffer is written at the next ``flush()`` or when it is full.
    func line(_ text: String) throws { try line { $0 += text.utf8 } }

    func line(_ value: JSON) throws { try line { value.write(into: &$0) } }

    /// Prints the line that `write` appends to the buffer.
    func line(_ write: (inout [UInt8]) -> Void) throws {
        write(&buffer)
        buffer.append(UInt8(ascii: "\n"))
        if buffer.count >= 64 << 10 { try flush() }
    }

    func text(_ text: String) { buffer.append(contentsOf: text.utf8) }

    /// Prints lines, and flushes the buffer.
    func print(_ lines: [String]) throws {
        for text in lines { try line(text) }
        try flush()
    }

    /// Writes the buffer, in one system call if possible.
    func flush() throws {
        guard !buffer.isEmpty else { return }
        defer { buffer.removeAll(keepingCapacity: true) }
        if Self.terminalColumns != nil { PassProgress.erase() }
        do throws(SystemError) {
            var written = 0
            while written < buffer.count {
                let part = try file.writePart(buffer, from: written)
                (written, taken) = (written + part, taken + part)
            }
        } catch {
            let brokenPipe: CInt = 32
            if error.number == brokenPipe { throw ClosedPipe() }
            throw Self.failure(error)
        }
    }

    /// Returns when the output is safe: on the disk, or read from a pipe by a process that still exists.
    ///
    /// - Returns: Whether the output is on a disk.
    func waitUntilSyncedOrRead() throws -> Bool {
        do throws(SystemError) {
            if try file.syncIfSupported() { return true }
        } catch {
            throw Self.failure(error)
        }
        guard file.isReadToTheEnd(lingering: Self.lingerMilliseconds) else { throw ClosedPipe() }
        return false
    }

    /// How long a pipe must stay open after it was read empty; this detects a reader that exits early, such as `head`.
    private static let lingerMilliseconds: CInt = 100

    private static func failure(_ error: SystemError) -> Failure {
        Failure(.ioFailed, "The result could not be written: \(error.description).")
    }
}

func errorOutput(_ text: String) {
    PassProgress.erase()
    // Ignore a failed write to standard error, because there is nowhere else to report it.
    try? File.standardError.write(Array((text + "\n").utf8))
}

enum ColorChoice: String, CaseIterable, ExpressibleByArgument, Sendable {
    case auto, always, never
}

/// Adds ANSI colours to text; by default only if standard output is a terminal and `NO_COLOR` is not set.
struct Style {
    private let isOn: Bool

    init(_ choice: ColorChoice = .auto) {
        let refused = ProcessInfo.processInfo.environment["NO_COLOR"].map { !$0.isEmpty } ?? false
        let isDumb = ProcessInfo.processInfo.environment["TERM"] == "dumb"
        isOn =
            switch choice {
            case .auto: Output.isTerminal && !refused && !isDumb
            case .always: !isDumb
            case .never: false
            }
    }

    func bold(_ text: String) -> String { wrap(text, "1") }
    func red(_ text: String) -> String { wrap(text, "31") }
    func magenta(_ text: String) -> String { wrap(text, "35") }
    func yellow(_ text: String) -> String { wrap(text, "33") }
    func green(_ text: String) -> String { wrap(text, "32") }

    private func wrap(_ text: String, _ code: String) -> String { isOn ? "\u{1B}[\(code)m\(text)\u{1B}[0m" : text }
}
