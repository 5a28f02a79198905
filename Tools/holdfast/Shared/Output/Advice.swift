import ArgumentParser
import HoldfastCore
import HoldfastPlatform
import HoldfastTextFormats

// Adds command-line advice to the library's errors. The library knows neither which subcommand is running nor which
// paths the user typed.

extension HoldfastError {
    /// A shell command that helps to diagnose or fix this error; nil if there is none.
    var next: String? {
        guard let path else { return nil }
        let store = shellQuoted(path)
        return switch code {
        case .notFound where reason == .lostStore: "ls -la \(store)"
        // The store was moved, so do not suggest `init`: a new, empty store at the old path would hide that.
        case .notFound where reason == .movedStore: "ls -la \(shellQuoted(FileSystem.parent(of: path)))"
        case .notFound where Advice.mayMakeStore(at: path): "holdfast init \(store) \(Advice.newRegions)"
        case .notFound: PlugSnapshot.refusal(of: path)?.next
        case .damaged where PlugSnapshot.opened != nil: PlugSnapshot.opened?.salvage
        case .invalidConfiguration where field == "reserve" || field == "lock.mdb":
            "rm \(shellQuoted("\(path)/\(field ?? "")"))"
        case .alreadyExists where reason == .unfinishedStore: "rm -r \(store)"
        // Suggest removing an incomplete store only if no process is still writing it.
        case .incomplete where (try? DirectoryLock.exclusiveHolder(of: path)) == .some(nil): "rm -r \(store)"
        case .unknownRegion, .illegalTransition, .noSecondaryAvailable, .staleEpoch: "holdfast region status \(store)"
        // Suggest no check after `recover` has failed, because `recover` has already read every page.
        case .damaged where HoldfastTool.subcommand == "recover": nil
        case .damaged where reason == .incompleteJournal: "ls -la \(store)"
        // Only a deep check finds damaged pages.
        case .damaged where reason == .pages: "holdfast check \(store) --level deep"
        case .poisoned where cause == .damaged: "holdfast check \(store) --level deep"
        case .damaged: "holdfast check \(store) --level full"
        // Suggest nothing if the file size limit was hit or the store does not exist: `queues` would not help.
        case .full where limit == .fileSize || !FileSystem.exists(path + "/data.mdb"): nil
        case .needsResync where (try? StoreLocation(path).openReader().superblock().hasWAL) == true:
            "holdfast replication status \(store)"
        // Do not suggest `clear-resync`, which is only one of the last steps.
        case .needsResync: "holdfast doctor \(store)"
        case .full, .replayPending, .positionOutOfRange: "holdfast queues \(store)"
        // Suggest the same command with a long `--wait`, so that it runs once the other process closes the store.
        case .inUse where Advice.canForwardChanges: Advice.typedCommand(without: "--wait") + " --wait 1h"
        case .backup: "holdfast restore \(store) --to \(Advice.siblingPath(path, "-restored")) --yes"
        default: nil
        }
    }

    /// The message for a command-line user, and additional fields for the JSON error object.
    func rendered() -> (message: String, more: [(String, JSON)]) {
        var more: [(String, JSON)] = []
        var message = text.rendered { words, meaning in
            switch meaning {
            case .owner: Advice.owner(words)
            // The usual advice is to run `check`, which would only send the user back to `recover`.
            case .advice where HoldfastTool.subcommand == "recover":
                "Nothing can be recovered. Restore a backup, if there is one."
            default: words
            }
        }
        switch (code, path) {
        case _ where reason == .readOnly:
            message =
                "The file system is mounted read-only, so nothing can be written to it. Mount it for writing, or use a "
                + "path on another file system."
        case (.notFound, let path?) where reason == nil && !Advice.mayMakeStore(at: path):
            message = Advice.missingStoreMessage(path, message)
        case (.unknownRegion, _):
            let names = path.map(Advice.regions) ?? []
            message =
                "Region '\(region?.rawValue ?? "")' is not part of this deployment"
                + (names.isEmpty ? ". Check its spelling." : ", whose regions are \(names.text).")
            if !names.isEmpty { more.append(("regions", names.json)) }
        case (.identityBelowFloor, _): message += Advice.belowFloorAdvice(floor)
        case (.inUse, _)
        where Advice.canForwardChanges
            && text.parts.contains(where: { if case .owner = $0.meaning { true } else { false } }):
            message +=
                " This command can share the store with a service that listens on 'control.sock', but that process is "
                + "not listening. It is another command, or a service whose log explains why it has no socket. "
                + "Use --wait 1h to wait for it to exit."
        case (.inUse, _) where HoldfastTool.subcommand == "compact" && path != nil:
            message += " A store cannot be compacted while it is in use."
        default: break
        }
        if let path, reason != .copy { message = Advice.insertingPath(path, message) }
        return (message, more)
    }
}

enum Advice {
    /// Whether the current subcommand can forward its changes to a service that has the store open.
    fileprivate static var canForwardChanges: Bool {
        ["append", "ack", "drain", "drop", "park", "move", "replay", "region", "dlq", "clock", "replication"].contains(
            HoldfastTool.subcommand
        )
    }

    /// The command line as it was typed, quoted for the shell, leaving out `option` and its value if one is given.
    ///
    /// `replacements`: For each argument that was wrong, the one to print instead.
    static func typedCommand(without option: String? = nil, replacing replacements: [String: String] = [:]) -> String {
        var words: [String] = ["holdfast"]
        var skips = false
        for word in CommandLine.arguments.dropFirst().map({ replacements[$0] ?? $0 }) {
            defer { skips = word == option }
            guard !skips, word != option, option.map({ !word.hasPrefix($0 + "=") }) ?? true else { continue }
            // Options are printed unchanged; other words may need quotes.
            words.append(word.hasPrefix("--") && !word.contains("=") ? word : shellQuoted(word))
        }
        return words.joined(separator: " ")
    }

    /// The subcommands for which the tool suggests `init` if the store is missing.
    private static let subcommandsSuggestingInit = ["append", "info", "queues"]

    /// Whether `path` is plausibly a store that the user has not created yet, so that `init` is good advice.
    static func mayMakeStore(at path: String) -> Bool {
        guard let subcommand = HoldfastTool.subcommand, subcommandsSuggestingInit.contains(subcommand),
            !FileSystem.exists(path)
        else {
            return false
        }
        return FileSystem.isDirectory(FileSystem.parent(of: path))
    }

    /// The message for a path without a store, where `init` is not suggested; `said` is the library's message.
    fileprivate static func missingStoreMessage(_ path: String, _ said: String) -> String {
        if let refusal = PlugSnapshot.refusal(of: path) { return refusal.message }
        let isRestore = HoldfastTool.subcommand == "restore"
        if isRestore, let advice = BackupFile.advice(for: path) { return advice }
        let noun = isRestore ? "neither a backup nor a store" : "not a store"
        let what =
            if !FileSystem.exists(path) {
                "There is no \(isRestore ? "backup" : "store") at '\(path)': the path does not exist."
            } else if !FileSystem.isDirectory(path) {
                "'\(path)' is not a directory, so it is \(noun)."
            } else {
                "'\(path)' is \(noun). \(said)"
            }
        return "\(what) Check the path, and whether the disk is mounted."
    }

    /// Adds the store's path to the commands in `text`, so that they can be run as they are.
    ///
    /// The library does not know the paths on the command line. Its messages use the placeholders STORE for the store
    /// and NEW for a new directory, or name only the subcommand.
    static func insertingPath(_ path: String, _ text: String) -> String {
        let store = shellQuoted(path)
        var text = text.replacing(/(holdfast [a-z]+(?: [a-z-]+)?) STORE( --to NEW)?/) { match in
            "\(match.output.1) \(store)" + (match.output.2 == nil ? "" : " --to \(siblingPath(path, "-recovered"))")
        }
        let wholes = [
            ("compact", "--in-place --yes"), ("backup", "--to \(siblingPath(path, "-backup"))"),
            ("restore", "--to \(siblingPath(path, "-restored")) --yes"), ("init", newRegions),
        ]
        for (subcommand, rest) in wholes {
            text.replace("'holdfast \(subcommand)'", with: "'holdfast \(subcommand) \(store) \(rest)'")
        }
        return text.replacing("holdfast check --level", with: "holdfast check \(store) --level")
    }

    /// The store's path with `ending` added to its name, quoted for the shell.
    static func siblingPath(_ path: String, _ ending: String) -> String {
        // Remove trailing slashes, which shell completion adds, so that the result is a sibling and not a child.
        var path = Substring(path)
        while path.hasSuffix("/"), path.count > 1 { path.removeLast() }
        return shellQuoted(path + ending)
    }

    /// Example options for `init`.
    static let newRegions = "--local us-east-1 --regions us-east-1,eu-west-1"

    /// The advice for a write whose identity is at or below `floor`.
    ///
    /// The floor is the highest identity that has been evicted from the region's deduplication state.
    fileprivate static func belowFloorAdvice(_ floor: WriteIdentity?) -> String {
        let next = floor.map { ", such as \($0.incarnation &+ 1)" } ?? ""
        return " Do not append a write again that the region may have received already. A new write needs an identity "
            + "within that window: a greater sequence, or a greater incarnation\(next), on its line, or by --incarnation "
            + "for lines without one. To queue a write that the region still lacks, such as a drained one, add --as-new."
    }

    /// The names of a store's regions; empty where the store cannot be read.
    static func regions(of path: String) -> [String] {
        (try? StoreLocation(path).openReader().regions().map(\.rawValue)) ?? []
    }

    /// Describes the process that has a store open: its PID, its host and its start time.
    ///
    /// The LOCK file records the start time in clock ticks, together with the boot ID, to distinguish processes with
    /// the same PID. The ticks can be converted to a time only if the boot ID is this machine's.
    static func owner(_ lastWriter: String) -> String {
        let form = /pid ([0-9]+), start ([0-9]+|unknown), boot (.+), host (.+)/
        guard let (_, pid, start, boot, host) = lastWriter.wholeMatch(of: form)?.output else { return lastWriter }
        let process = "pid \(pid) on host \(host)"
        // Compare by prefix, because the boot ID has a suffix in a container with its own clock.
        guard SystemTime().bootIdentity?.hasPrefix(boot) == true, let ticks = Int64(start) else { return process }
        let ticksPerSecond: Int64 = 100
        let bootMilliseconds = System.wallMilliseconds - System.elapsedMilliseconds
        let since = Timestamp(milliseconds: bootMilliseconds + ticks * 1000 / ticksPerSecond)
        return "\(process), running since \(timeText(since))"
    }

    // MARK: The command line

    /// A sentence that describes an option's valid values, if `parserText` says that its value is invalid; else nil.
    ///
    /// This matches on the message, because the argument parser exposes only the text of its errors.
    static func validValuesHint(_ parserText: String) -> String? {
        guard let match = parserText.firstMatch(of: /is invalid for '(--[a-z-]+) <([a-z]+)>'/) else { return nil }
        let limits: Set<Substring> = [
            "--entries", "--bytes", "--age", "--share", "--total-entries", "--total-bytes", "--rate", "--bytes-rate",
            "--attempts-max",
        ]
        let none = limits.contains(match.output.1) ? ", or none" : ""
        return switch match.output.2 {
        case "duration":
            "Write a whole number and ms, s, min, h or d, such as 250ms, 5min or 7d, at most 36500d\(none)."
        case "size":
            "Write a whole number of bytes, or one with B, KiB, MiB, GiB, TiB, kB, MB, GB or TB, such as 4096, 64MiB "
                + "or 10GB\(none)."
        case "percent": "Write a whole number from 0 to 100\(none)."
        case "n", "limit", "max", "count", "position", "from", "to", "through":
            "Write a whole number from 0 to \(UInt64.max)\(none)."
        default: nil
        }
    }
}
