import ArgumentParser
import HoldfastCore
import HoldfastTextFormats

/// Rejects an unknown subcommand, and suggests the one that the user probably meant.
///
/// The parser's own message is less clear, because it treats the word as an unexpected argument.
enum SubcommandCheck {
    /// For each subcommand, the names that other tools use for the same operation.
    private static let meanings: [String: KeyValuePairs<String, String>] = [
        "holdfast": [
            "init": "create new make setup",
            "append": "add put push write insert enqueue publish produce",
            "load": "import",
            "info": "show describe inspect",
            "queues": "status ls list size count depth lag",
            "stats": "stat statistics analyze du",
            "queues --watch": "watch top monitor",
            "records": "cat read print peek entries scan",
            "records --reverse": "tail",
            "lost": "missing",
            "dump": "export",
            "history": "log events audit",
            "digest": "hash checksum",
            "diff": "compare cmp",
            "replay": "send resend deliver ship sync flush",
            "ack": "acknowledge confirm trim",
            "drain": "pop dequeue consume receive",
            "drop": "rm rmm del delete discard purge erase",
            "move": "mv transfer",
            "dlq list": "dead-letters deadletters",
            "region status": "status regions state roles leader primary",
            "region fail": "failover promote demote",
            "region limits": "quota",
            "check": "verify validate fsck scrub",
            "compact": "vacuum shrink gc defrag optimize",
            "backup": "copy cp save",
            "recover": "repair salvage rescue fix",
            "upgrade": "migrate convert",
            "doctor": "health diagnose troubleshoot",
        ],
        "holdfast region": ["status": "list ls show info", "switchover": "promote", "fail": "failover demote"],
        "holdfast dlq": [
            "show": "get cat", "retry": "requeue redrive replay", "drop": "rm remove delete discard purge",
        ],
    ]

    static func run(_ arguments: [String]) throws {
        var (command, path): (any ParsableCommand.Type, String) = (HoldfastTool.self, "holdfast")
        for word in arguments {
            let known = subcommands(of: command)
            guard !known.isEmpty, !word.hasPrefix("-") else { return }
            if let next = known.first(where: { $0.name == word })?.type {
                (command, path) = (next, "\(path) \(word)")
                continue
            }
            if word == "help" { return }
            let meant = suggestions(for: word, path, known).map { "'\(path) \($0)'" }
            throw Failure(
                .usage,
                "'\(path)' has no subcommand '\(word)'."
                    + (meant.isEmpty ? "" : " Did you mean \(meant.joined(separator: " or "))?"),
                next: path == "holdfast" ? "holdfast help" : "\(path) --help"
            )
        }
    }

    private typealias Subcommand = (name: String, type: any ParsableCommand.Type)

    private static func subcommands(of command: any ParsableCommand.Type) -> [Subcommand] {
        command.configuration.subcommands.map { (name: $0._commandName, type: $0) }
    }

    /// The subcommands that the user may have meant by an unknown word after `path`; empty if none is likely.
    private static func suggestions(for word: String, _ path: String, _ known: [Subcommand]) -> [String] {
        let same = (meanings[path] ?? [:]).filter { $0.value.split(separator: " ").contains(word[...]) }.map(\.key)
        if !same.isEmpty { return same }
        // The word may be a nested subcommand without its group, such as 'pause' for 'region pause'.
        let inGroups = known.filter { group in subcommands(of: group.type).contains { $0.name == word } }
        if !inGroups.isEmpty { return inGroups.map { "\($0.name) \(word)" } }
        let nearest = known.map { ($0.name, editDistance($0.name, word)) }.min { $0.1 < $1.1 }
        return nearest.flatMap { $0.1 <= max(1, min(2, $0.0.count / 2)) ? [$0.0] : nil } ?? []
    }
}
