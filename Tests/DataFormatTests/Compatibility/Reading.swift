import Foundation
import Holdfast
import TestSupport

@testable import HoldfastTextFormats
@testable import HoldfastTool

/// The output of the read subcommands for a store, as text that is kept with a fixture.
///
/// For each subcommand the text has the line `$ subcommand`, the subcommand's output and `exit N`. It leaves out values
/// that depend on the clock, on the store's path or on the version of a library.
struct Reading {
    /// A subcommand, its output and its exit status.
    struct Section: Equatable {
        var subcommand: String
        var lines: [String] = []
        var status: Int32 = -1
    }

    var sections: [Section] = []

    static let subcommands: [[String]] = [
        ["info", "--format", "json"], ["queues", "--format", "jsonl"], ["snapshot"], ["history", "--format", "jsonl"],
        ["lost", "--values", "hex", "--format", "jsonl"], ["dlq list", "--format", "jsonl"], ["dlq export"],
        ["digest", "--format", "json"], ["check", "--level", "deep", "--format", "json"], ["dump"],
    ]

    /// Runs every read subcommand on a store.
    init(store path: String) throws {
        for words in Self.subcommands {
            let subcommand = words[0].split(separator: " ").map(String.init)
            let outcome = try Tool.run(subcommand + [path] + words.dropFirst())
            var section = Section(
                subcommand: words.joined(separator: " "),
                status: outcome.isSignalled ? -1 : outcome.status
            )
            section.lines = outcome.lines.filter { !$0.isEmpty }.map { Self.lasting($0, subcommand[0]) }
            sections.append(section)
        }
    }

    /// Reads a receiver's store.
    init(ledger: AppliedLedger, _ writes: [OutstandingWrite]) async throws {
        sections.append(Section(subcommand: "epoch", lines: ["\(ledger.highestEpoch)"], status: 0))
        let state = try await ledger.read { (state) throws(HoldfastError) in
            var lines: [String] = []
            try state.scan { (key, value) throws(HoldfastError) in
                lines.append("\(Data(key).base64EncodedString()) \(Data(value).base64EncodedString())")
                return true
            }
            return lines
        }
        sections.append(Section(subcommand: "state", lines: state, status: 0))
        var standings: [String] = []
        for write in writes {
            let name = "\(write.origin) \(write.incarnation) \(write.sequence)"
            do throws(HoldfastError) {
                standings.append(try await ledger.filter([write]).isEmpty ? "\(name) applied" : "\(name) new")
            } catch {
                standings.append("\(name) \(error.code)")
            }
        }
        sections.append(Section(subcommand: "writes", lines: standings, status: 0))
    }

    private static let fleeting: Set<String> = [
        "store", "lmdb", "zstd", "open", "openedBy", "formatVersion", "limitUse", "path", "message", "action",
        "closedCleanly",
    ]

    /// A line without the values that depend on the time, the path or a library.
    private static func lasting(_ line: String, _ subcommand: String) -> String {
        guard let json = try? JSON(parsing: Array(line.utf8)) else { return line }
        var fleeting = Self.fleeting
        if subcommand == "queues" || subcommand == "snapshot" { fleeting.insert("oldestMs") }
        // A dump has the newest format, whichever release wrote the store, and its digest covers that version.
        if subcommand == "dump" { fleeting.formUnion(["version", "digest"]) }
        return without(fleeting, json).line
    }

    private static func without(_ names: Set<String>, _ json: JSON) -> JSON {
        switch json {
        case .object(let members):
            .object(members.filter { !names.contains($0.0) }.map { ($0.0, without(names, $0.1)) })
        case .array(let values): .array(values.map { without(names, $0) })
        default: json
        }
    }

    // MARK: Text

    var text: String {
        sections.map { "$ \($0.subcommand)\n" + $0.lines.map { $0 + "\n" }.joined() + "exit \($0.status)\n" }.joined()
    }

    /// Parses ``text``.
    init(_ text: String) {
        for line in text.split(separator: "\n") {
            if line.hasPrefix("$ ") {
                sections.append(Section(subcommand: String(line.dropFirst(2))))
            } else if line.hasPrefix("exit "), let status = Int32(line.dropFirst(5)) {
                sections[sections.count - 1].status = status
            } else {
                sections[sections.count - 1].lines.append(
                    Self.lasting(String(line), sections[sections.count - 1].subcommand)
                )
            }
        }
    }

    /// The first part of `expected` that is missing here; nil if none is.
    ///
    /// An additional member of an object is no difference.
    func difference(from expected: Reading) -> String? {
        guard sections.map(\.subcommand) == expected.sections.map(\.subcommand) else { return "other subcommands" }
        for (mine, theirs) in zip(sections, expected.sections) {
            guard mine.status == theirs.status else {
                return "'\(mine.subcommand)' ended with \(mine.status), not \(theirs.status)"
            }
            guard mine.lines.count == theirs.lines.count else {
                return "'\(mine.subcommand)' printed \(mine.lines.count) lines, not \(theirs.lines.count)"
            }
            for (line, wanted) in zip(mine.lines, theirs.lines) where !Self.says(line, wanted) {
                return "'\(mine.subcommand)' printed\n\(line)\nnot\n\(wanted)"
            }
        }
        return nil
    }

    private static func says(_ line: String, _ wanted: String) -> Bool {
        if line == wanted { return true }
        guard let line = try? JSON(parsing: Array(line.utf8)), let wanted = try? JSON(parsing: Array(wanted.utf8))
        else {
            return false
        }
        return says(line, wanted)
    }

    private static func says(_ json: JSON, _ wanted: JSON) -> Bool {
        switch (json, wanted) {
        case (.object, .object(let members)):
            guard let mine = json.members else { return false }
            return members.allSatisfy { name, value in mine[name].map { says($0, value) } ?? false }
        case (.array(let mine), .array(let theirs)):
            return mine.count == theirs.count && zip(mine, theirs).allSatisfy { says($0, $1) }
        default: return json == wanted
        }
    }
}
