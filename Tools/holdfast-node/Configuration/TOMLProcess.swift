#if Server
import Foundation
import HoldfastPlatform
import HoldfastProcess
import HoldfastTextFormats
import TOMLKit

/// Parses TOML in a short-lived child process, which runs this same program.
///
/// TOMLKit never frees a table, and its copy of toml++ aborts on some invalid input. Neither may happen in a node.
enum TOMLProcess {
    /// Why a text was not parsed.
    enum Failure: Error {
        /// The parser's message is omitted, because it can quote a secret.
        case syntax(line: Int)
        /// The child could not do its work, so another attempt may succeed.
        case unavailable(String)
    }

    /// The first argument that makes the program run ``main()``.
    static let argument = "---parse-toml"

    private static let secondsMax: UInt64 = 20
    /// The child's exit code after a failed assertion.
    private static let aborted: Int32 = 70
    /// Values that are nested more deeply than any setting become null.
    private static let depthMax = 6

    // MARK: In the node

    /// Returns the document as JSON, in which dates and fractions are null; blocks until the child has ended.
    ///
    /// The text must have no NUL byte, after which the parser would silently ignore the rest; a `TextFile` has none.
    static func parse(_ text: String) throws(Failure) -> JSON {
        let lines = Lines(text)
        guard let reply = try runChild(["text": text]) else {
            let line = try lines.shortestPrefix { (count) throws(Failure) in try runChild(["text": lines[count]]) == nil
            }
            throw .syntax(line: line)
        }
        if let document = reply["document"] { return document }
        throw .syntax(line: reply["line"].flatMap(Int.init(json:)) ?? 1)
    }

    /// The line of a valid document in which the key with the components `path` is defined.
    static func line(of path: [String], in text: String) -> Int? {
        (try? runChild(["text": text, "key": path]))?["line"].flatMap(Int.init(json:))
    }

    /// Returns the child's reply; nil if the parser has crashed.
    private static func runChild(_ request: JSONFields) throws(Failure) -> [String: JSON]? {
        let (ending, bytes): (ChildProcess.Ending?, [UInt8])
        do throws(SystemError) {
            let output = try File.inMemory("reply", holding: [])
            // This link leads to the running program even after an upgrade has replaced its file.
            let child = try ChildProcess(
                "/proc/self/exe",
                [argument],
                environment: ProcessInfo.processInfo.environment.merging(["SWIFT_BACKTRACE": "enable=no"]) { $1 },
                standardInput: try File.inMemory("request", holding: request.json.text),
                standardOutput: output,
                standardError: try File.inMemory("errors", holding: [])
            )
            ending = try child.wait(atMost: secondsMax * 1_000_000_000)
            bytes = try output.read(atMost: Int(try output.size()), at: 0)
        } catch {
            throw .unavailable("the parser cannot be started: \(errorText(error.number))")
        }
        switch ending {
        case .exited(aborted), .signalled(SIGSEGV), .signalled(SIGILL), .signalled(SIGTRAP): return nil
        case nil: throw .unavailable("the parser has not finished within \(secondsMax) seconds")
        default:
            guard let reply = (try? JSON(parsing: bytes))?.members else { throw .unavailable("the parser was killed") }
            return reply
        }
    }

    // MARK: In the child

    /// Reads one request from standard input, and writes the reply to standard output.
    static func main() throws {
        // A core dump would contain the file's secrets.
        signal(SIGABRT) { _ in _exit(TOMLProcess.aborted) }
        let input = File(adopting: 0, path: "request")
        let request = JSONFields(json: try JSON(parsing: try input.read(atMost: Int(try input.size())))) ?? [:]
        let text = try request.required("text", String.self)
        let reply: JSONFields
        do {
            if let path = try request.optional("key", [String].self) {
                reply = ["line": search(for: path, Lines(text))]
            } else {
                reply = ["document": json(try TOMLTable(string: text), depth: 0)]
            }
        } catch let error as TOMLParseError {
            reply = ["line": error.source.begin.line]
        }
        try File(adopting: 1, path: "reply").write(reply.json.text)
    }

    private static func json(_ value: (any TOMLValueConvertible)?, depth: Int) -> JSON {
        guard let value, depth <= depthMax else { return .null }
        if let table = value.table { return .object(table.keys.map { ($0, json(table[$0], depth: depth + 1)) }) }
        if let array = value.array { return .array((0..<array.count).map { json(array[$0], depth: depth + 1) }) }
        return value.string?.json ?? value.int?.json ?? value.bool?.json ?? .null
    }

    /// Finds a key's line by parsing prefixes of the document, because TOMLKit does not expose positions.
    private static func search(for path: [String], _ lines: Lines) -> Int {
        lines.shortestPrefix { count in
            // A prefix that ends inside a value of several lines is extended to the end of that value.
            var value: (any TOMLValueConvertible)?
            for end in count...lines.all.count where value == nil { value = try? TOMLTable(string: lines[end]) }
            for key in path { value = value?.table?[key] }
            return value != nil
        }
    }
}

/// The lines of a text.
private struct Lines {
    let all: [Substring]

    init(_ text: String) { all = text.split(separator: "\n", omittingEmptySubsequences: false) }

    /// The text of the first `count` lines.
    subscript(count: Int) -> String { all.prefix(count).joined(separator: "\n") + "\n" }

    /// Finds by bisection the fewest lines that have a property, which the whole text has.
    func shortestPrefix<Failure>(where holds: (Int) throws(Failure) -> Bool) throws(Failure) -> Int {
        var (low, high) = (1, all.count)
        while low < high {
            let middle = (low + high) / 2
            if try holds(middle) { high = middle } else { low = middle + 1 }
        }
        return low
    }
}
#endif
