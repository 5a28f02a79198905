import ArgumentParser
import Glibc
import HoldfastBytes
import HoldfastCore
import HoldfastPlatform
import HoldfastTextFormats

/// The options that select entries or dead letters; an entry must match all that are given.
struct EntryFilter: ParsableArguments {
    @Option(
        name: .customLong("position"),
        help: ArgumentHelp("Only this position; can be repeated.", valueName: "position")
    )
    var positions: [UInt64] = []
    @Option(help: ArgumentHelp("The first position.", valueName: "position"))
    var from: UInt64?
    @Option(help: ArgumentHelp("The last position.", valueName: "position"))
    var to: UInt64?
    @Option(
        help: ArgumentHelp("Only entries appended at this time or later: \(TypedTime.help).", valueName: "time"),
        transform: TypedTime.init
    )
    var since: TypedTime?
    @Option(
        help: ArgumentHelp("Only entries appended at this time or earlier, written like --since.", valueName: "time"),
        transform: TypedTime.init
    )
    var until: TypedTime?
    @Option(help: "Only writes of this origin.", completion: .regions, transform: regionArgument)
    var origin: RegionID?
    @Option(help: "Only writes with exactly this key.")
    var key: String?
    @Option(name: .customLong("key-base64"), help: ArgumentHelp("Like --key, for a binary key.", valueName: "base64"))
    var keyBase64: String?
    @Option(help: ArgumentHelp("Only keys that begin with this text.", valueName: "text"))
    var keyPrefix: String?
    @Option(help: "Only writes of this kind.")
    var kind: Kind?

    enum Kind: String, CaseIterable, ExpressibleByArgument { case put, delete }

    func validate() throws {
        if let from, let to, from > to { throw ValidationError("--from \(from) is greater than --to \(to).") }
        if let keyBase64 {
            guard key == nil else { throw ValidationError("Give either --key or --key-base64.") }
            guard base64Bytes(keyBase64) != nil else { throw ValidationError("--key-base64 is not valid base64.") }
        }
        // Swift has replaced any invalid UTF-8 with U+FFFD, which would select the writes of another key.
        if [key, keyPrefix].contains(where: { $0?.unicodeScalars.contains("\u{FFFD}") == true }), Self.hasBinaryArgument
        {
            throw ValidationError("The key is not valid UTF-8. Give the whole key with --key-base64.")
        }
    }

    private static var hasBinaryArgument: Bool {
        let bytes = try? File("/proc/self/cmdline", O_RDONLY).read(atMost: 4 << 20)
        return bytes.flatMap { String(validating: $0, as: UTF8.self) } == nil
    }

    /// Resolves the options against the store's time, and prints how `--since` and `--until` were understood.
    func selection(at now: Timestamp) throws -> EntrySelection {
        var selection = EntrySelection(positions: Set(positions), from: from, to: to, origin: origin, kind: kind)
        selection.key = key.map { Array($0.utf8) } ?? keyBase64.flatMap { base64Bytes($0) }
        selection.prefix = keyPrefix.map { Array($0.utf8) }
        if let since {
            selection.since = since.before(now)
            since.explain("--since", as: since.before(now))
        }
        if let until {
            until.explain("--until", as: until.before(now))
            // Times are printed to the second, so include all entries of that second.
            selection.until = until.before(now).advanced(by: until.isWholeSecond ? 999 : 0)
        }
        if let first = selection.since, let last = selection.until, first > last {
            throw ValidationError("--since, \(timeText(first)), is after --until, \(timeText(last)).")
        }
        return selection
    }

    /// Requires either `--all` or a filter, so that omitting the filter cannot select everything by accident.
    func checkGiven(all: Bool, _ what: String) throws {
        let options: [Any?] = [positions.first, from, to, since, until, origin, key, keyBase64, keyPrefix, kind]
        let isGiven = options.contains { $0 != nil }
        if all, isGiven { throw ValidationError("Give either --all or filters such as --position and --key.") }
        guard all || isGiven else { throw ValidationError("Select \(what) with --position N, --key KEY or --all.") }
        // Reject an empty prefix, which matches every key and usually comes from an unset shell variable.
        guard keyPrefix != "" else { throw ValidationError("--key-prefix is empty. To select all \(what), use --all.") }
    }
}

/// The resolved values of an ``EntryFilter``, which are much faster to read per entry than its option wrappers.
struct EntrySelection: Equatable {
    var positions: Set<UInt64> = []
    var from: UInt64?
    var to: UInt64?
    var origin: RegionID?
    var kind: EntryFilter.Kind?
    var key: [UInt8]?
    var prefix: [UInt8]?
    var since: Timestamp?
    var until: Timestamp?

    var isAll: Bool { self == Self() }

    /// The part of `first...last` in which entries can match.
    func range(from first: UInt64, through last: UInt64) -> ClosedRange<UInt64>? {
        let first = max(first, from ?? 0, positions.min() ?? 0)
        let last = min(last, to ?? .max, positions.max() ?? .max)
        return first <= last ? first...last : nil
    }

    func matches(_ letter: DeadLetter) -> Bool {
        let key = letter.write.key
        return matches(
            EntrySummary(letter.write, position: letter.position, enqueuedAt: letter.enqueuedAt),
            key: key.span
        )
    }

    func matches(_ entry: EntrySummary, key: Span<UInt8>) -> Bool {
        let (position, enqueuedAt) = (entry.position, entry.enqueuedAt)
        guard position >= from ?? 0, position <= to ?? .max, positions.isEmpty || positions.contains(position),
            enqueuedAt >= since ?? enqueuedAt, enqueuedAt <= until ?? enqueuedAt
        else { return false }
        if let origin, entry.origin != origin { return false }
        if let kind, (entry.kind == .put) != (kind == .put) { return false }
        if let whole = self.key, key.count != whole.count || !Self.begins(key, with: whole) { return false }
        if let prefix, !Self.begins(key, with: prefix) { return false }
        return true
    }

    private static func begins(_ key: Span<UInt8>, with prefix: [UInt8]) -> Bool {
        guard key.count >= prefix.count else { return false }
        for index in prefix.indices where key[index] != prefix[index] { return false }
        return true
    }

    /// The selection as command-line options, with absolute times so that it selects the same entries later.
    var words: String {
        guard !isAll else { return "--all" }
        func text(_ name: String, _ bytes: [UInt8]?) -> String? {
            guard let bytes else { return nil }
            guard !bytes.contains(0), let text = String(validating: bytes, as: UTF8.self) else {
                return "--key-base64 \(base64Text(bytes))"
            }
            // The parser would mistake a separate value that begins with a dash for an option.
            return "--\(name)\(text.hasPrefix("-") ? "=" : " ")\(shellQuoted(text))"
        }
        let options: [String?] = [
            from.map { "--from \($0)" }, to.map { "--to \($0)" }, since.map { "--since \($0.milliseconds)" },
            until.map { "--until \($0.milliseconds)" }, origin.map { "--origin \($0)" }, text("key", key),
            text("key-prefix", prefix), kind.map { "--kind \($0.rawValue)" },
        ]
        return (positions.sorted().map { "--position \($0)" } + options.compactMap(\.self)).joined(separator: " ")
    }
}

/// Throws a usage error if `limit` is below 1.
func checkLimit(_ limit: (some BinaryInteger)?) throws {
    if let limit, limit < 1 { throw ValidationError("--limit must be at least 1.") }
}
