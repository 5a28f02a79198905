import ArgumentParser
import HoldfastCore
import HoldfastStoreTools
import HoldfastTextFormats

extension StoreCheck.Level: ExpressibleByArgument {}

struct Check: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "check",
        abstract: "Verify a store: find damaged data and inconsistent counters.",
        discussion: """
            --level quick reads only the metadata rows and both ends of each queue. --level full verifies every \
            checksum, position, counter, record of lost entries and hash chain, in a snapshot if the store is in use. \
            --level deep also reads every page of the data file, and requires that no process has the store open. For \
            a snapshot file of a RaftPlug, every level also verifies the file's size and checksum.

            Nothing is repaired or changed. Findings are printed on standard output, and the exit code is 65 if any of \
            them is an error.

            Example:
              holdfast check ./store
            """
    )

    @OptionGroup var argument: StoreArgument
    @Option(help: "How much to check: quick, full or deep. Default: full.")
    var level: StoreCheck.Level?
    @OptionGroup var format: FormatOption

    func run() throws {
        argument.path.waitForReplica()
        let snapshot = try PlugSnapshot.open(argument.store)
        var level = level ?? .full
        var report = try snapshot?.check(level) ?? checkStore(&level)
        for index in report.findings.indices {
            report.findings[index].message = Advice.insertingPath(argument.store, report.findings[index].message)
            report.findings[index].action = Advice.insertingPath(argument.store, report.findings[index].action)
        }
        let format = format.forObject
        switch format {
        case .table: try printTable(report, level)
        case .csv: try format.print(rows: report.findings.map(\.fields))
        case .json, .jsonl: try format.print(report.json(level))
        }
        guard !report.isClean else { return }
        guard let snapshot else { throw ExitStatus.damaged.exitCode }
        // A table would wrap this long command, so it is not part of the findings.
        throw Failure(.damaged, "The snapshot is damaged. Its readable data can be salvaged.", next: snapshot.salvage)
    }

    /// Checks a store's directory, and lowers the default `level` if this user cannot read a snapshot.
    private func checkStore(_ level: inout StoreCheck.Level) throws -> StoreCheck.Report {
        let store = argument.store
        var isInUse: Bool { (try? StoreLocation(store).owner()) != nil }
        // Only this level takes the lock, which would keep a service from starting.
        let lock = level == .deep ? try ClosedStore.lock(store, alternative: ", or check it with --level full.") : nil
        defer { withExtendedLifetime(lock) {} }
        if level != .full { return try StoreCheck.run(store, level: level) }
        if !isInUse {
            let result = Result { () throws(HoldfastError) in try StoreCheck.run(store, level: .full) }
            // If a service opened the store during the check, it may have overwritten pages, so the result is invalid.
            guard isInUse else { return try result.get() }
        }
        do throws(HoldfastError) {
            return try StoreCheck.run(store, level: .full, isInUse: true)
        } catch {
            guard self.level == nil, error.code == .inUse else { throw error }
            HoldfastTool.warn("The entries were not verified. \(error.message)")
            level = .quick
            return try StoreCheck.run(store, level: .quick)
        }
    }

    /// The maximum number of findings of one kind in a table, since a truncated file has one per missing page.
    private static let findingsPerKindMax = 5

    /// Keeps the first few findings of each kind, and replaces the rest of that kind with one row that counts them.
    private static func firstOfEach(_ findings: [StoreCheck.Finding]) -> [StoreCheck.Finding] {
        let kinds = Dictionary(grouping: findings.indices) { "\(findings[$0].code) \(findings[$0].table)" }.values
        let shown = kinds.flatMap { kind -> [(Int, StoreCheck.Finding)] in
            guard kind.count > findingsPerKindMax else { return kind.map { ($0, findings[$0]) } }
            var last = findings[kind[findingsPerKindMax]]
            let pages = kind.dropFirst(findingsPerKindMax).compactMap { findings[$0].page }
            let range = pages.min().map { " (pages \($0) to \(pages.max() ?? $0))" } ?? ""
            last.message =
                "\(kind.count - findingsPerKindMax) more findings of this kind\(range); --format json lists all."
            (last.first, last.last) = (nil, nil)
            return kind.prefix(findingsPerKindMax).map { ($0, findings[$0]) } + [(kind[findingsPerKindMax], last)]
        }
        return shown.sorted { $0.0 < $1.0 }.map(\.1)
    }

    private func printTable(_ report: StoreCheck.Report, _ level: StoreCheck.Level) throws {
        if !report.findings.isEmpty { try Format.table.print(rows: Self.firstOfEach(report.findings).map(\.fields)) }
        let style = Style()
        let verdict = report.isClean ? style.green("clean") : style.red("damaged")
        let regions = counted(UInt64(report.regions), "region")
        let contents = "\(counted(UInt64(report.blocks), "block")) and \(counted(report.entries, "entry", "entries"))"
        let read = level != .quick ? ", \(contents)" : " and the ends of the queues"
        try Output().print(["\(verdict): \(regions)\(read) were checked (\(level.rawValue))"])
    }
}

extension StoreCheck.Finding {
    fileprivate var fields: [Field] {
        let positions = [first, last == first ? nil : last].compactMap(\.self).map(\.text).joined(separator: "-")
        return [
            Field(verdict: "severity", severity.rawValue).inJSON(if: false), Field("code", code),
            Field(json: "severity", severity.rawValue), Field("region", region).unlessNull,
            Field(text: "positions", positions.isEmpty ? "-" : positions), Field(json: "first", first).unlessNull,
            Field(json: "last", last).unlessNull, Field("table", table.isEmpty ? nil : table).unlessNull,
            Field(json: "page", page).unlessNull,
            Field("message", message, as: "finding and action", "\(message) \(action)"),
            Field(json: "action", action),
        ]
    }
}

extension StoreCheck.Report {
    fileprivate func json(_ level: StoreCheck.Level) -> JSON {
        .object([
            ("clean", isClean.json), ("level", level.rawValue.json), ("regions", regions.json), ("blocks", blocks.json),
            ("entries", entries.json), ("findings", findings.map { JSON.object($0.fields.members) }.json),
        ])
    }
}
