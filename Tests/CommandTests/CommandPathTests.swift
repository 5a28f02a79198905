import Foundation
import HoldfastLMDB
import HoldfastTesting
import ReplayFormat
import TestSupport
import Testing

@testable import HoldfastTool

@Suite("Commands in error messages", .throttled) struct CommandPathTests {
    /// The commands in the library's messages: texts in single quotes.
    private static func commands() throws -> Set<String> {
        let sources = Tool.source("Sources")
        let files = try #require(FileManager.default.enumerator(at: sources, includingPropertiesForKeys: nil))
        var commands: Set<String> = []
        for case let file as URL in files where file.pathExtension == "swift" {
            let lines = try String(contentsOf: file, encoding: .utf8).split(separator: "\n")
            let code = lines.filter { !$0.drop { $0 == " " }.hasPrefix("//") }.joined(separator: "\n")
            // Join a text that continues on the next line.
            let texts = code.replacing(#/"\s*\+ "/#, with: "")
            for match in texts.matches(of: #/'holdfast [^'"]*'/#) { commands.insert(String(match.output)) }
        }
        return commands
    }

    @Test("every command in a message contains the path of the store") func paths() throws {
        let commands = try Self.commands()
        #expect(commands.count > 8)
        // Only a replica's log contains the first, and no subcommand of the tool prints it. The help takes no store.
        for command in commands where command != "'holdfast diff'" && !command.hasPrefix("'holdfast help ") {
            // The code that makes the message inserts the path.
            if command.contains(#"\(path)"#) { continue }
            let named = Advice.insertingPath("/a place/store/", "Run \(command).")
            #expect(named.contains("'/a place/store"), "\(command): \(named)")
            #expect(!named.contains(#/\b(STORE|NEW|REGION|DIR)\b/#), "\(command): \(named)")
            #expect(!named.contains("store/-"), "\(command): \(named)")
        }
    }

    @Test(
        "commands in messages about a damaged store can be typed as printed",
        arguments: Rounds.quarter(["regions", "controller", "superblock"])
    )
    func damaged(table: String) throws {
        let store = try ToolStore()
        try store.run("append", "--region", "eu", input: ToolStore.lines(1...20))
        try store.change { transaction in
            let table = try #require(try transaction.database(table, create: false))
            for name in ["eu", "mepoch", "mlimits", "queues"] {
                guard var value = try transaction.value(of: Key.text(name), in: table) else { continue }
                value[0] ^= 1
                try transaction.put(Key.text(name), value.span, in: table)
            }
        }
        let subcommands = [
            "append --region eu", "queues", "info", "records", "get --region eu --position 1", "digest", "dump",
            "check",
            "check --level full", "history", "snapshot", "doctor", "region status", "drain --region eu", "dlq list",
            "ack --region eu --through 1", "compact --in-place", "backup --to \(store.path)-b", "lost", "upgrade",
        ]
        for subcommand in subcommands {
            var words = subcommand.split(separator: " ").map(String.init)
            words.insert(store.path, at: ["region", "dlq"].contains(words[0]) ? 2 : 1)
            let outcome = try Tool.run(words, input: "")
            let said = outcome.output + outcome.errorOutput
            #expect(!said.contains(#/\b(STORE|NEW|REGION)\b/#), "\(subcommand): \(said)")
            #expect(!said.contains("holdfast check --level"), "\(subcommand): \(said)")
        }
    }

    @Test(
        "the error for a read-only file system does not advise to run the tool as another user",
        .enabled(if: getuid() == 0, "only root can mount")
    )
    func readOnly() throws {
        let store = try ToolStore()
        let script = #"mount --bind "$1" "$1" && mount -o remount,bind,ro "$1" && exec "$0" append "$1" --region eu"#
        let words = ["--mount", "--propagation", "private", "/bin/sh", "-c", script, Tool.path(), store.path]
        let outcome = try Tool.run(words, input: ToolStore.lines(1...1), program: "/usr/bin/unshare")
        #expect(outcome.status == 77, "\(outcome.errorOutput)")
        #expect(
            outcome.errorOutput.contains("mounted read-only") && !outcome.errorOutput.contains("Run as"),
            "\(outcome.errorOutput)"
        )
    }
}
