import HoldfastCore
import HoldfastTextFormats

/// The output of `holdfast stats`: one list of rows, which a table shows in a section for each group.
struct StatsReport {
    private enum Group: String, CaseIterable {
        case total, region, prefix, origin, kind, size, age, key, largest

        var title: String { self == .prefix ? "key prefix" : self == .key ? "most frequent keys" : rawValue }
    }

    private struct Row {
        var group: Group
        var name: String
        var tally: Tally
        /// The maximum undercount, in entries.
        var error: UInt64 = 0
        var region: RegionID?
        var position: UInt64?
        /// The uncompressed and stored sizes in bytes of the row's queues, ignoring filters; only for total and
        /// regions.
        var whole: (raw: UInt64, stored: UInt64)?

        var ratio: Double? {
            whole.flatMap { $0.stored > 0 ? (Double($0.raw) / Double($0.stored) * 100).rounded() / 100 : nil }
        }
    }

    private var rows: [Row] = []
    private var total = Row(group: .total, name: "", tally: Tally(), whole: (0, 0))

    private static let (nameWidthMax, barWidth) = (28, 20)

    mutating func add(_ queue: QueueReader, _ tally: Tally) {
        let whole = (raw: queue.row.rawBytes, stored: queue.row.storedBytes)
        total.whole = total.whole.map { ($0.raw + whole.raw, $0.stored + whole.stored) }
        if tally.entries > 0 {
            rows.append(Row(group: .region, name: queue.region.rawValue, tally: tally, whole: whole))
        }
    }

    mutating func add(_ statistics: EntryStatistics, limit: Int) {
        total.tally = statistics.total
        add(.prefix, statistics.prefixes, limit)
        add(.origin, statistics.origins, limit)
        add(.kind, ["put", "delete"], [statistics.puts, statistics.deletes])
        let sizes = EntryStatistics.sizeBounds.map { bytesText(UInt64($0)).replacing(".0", with: "") }
        add(.size, Self.classes(sizes), statistics.sizes)
        let ages = EntryStatistics.ageBounds.map {
            durationText($0).split(separator: " ").prefix(2).joined(separator: " ")
        }
        add(.age, Self.classes(ages), statistics.ages)
        add(.key, statistics.keys, limit)
        for entry in statistics.largest {
            let tally = Tally(entries: 1, bytes: UInt64(entry.bytes))
            rows.append(
                Row(
                    group: .largest,
                    name: ValueForm.utf8.text(entry.key),
                    tally: tally,
                    region: entry.region,
                    position: entry.position
                )
            )
        }
    }

    private mutating func add(_ group: Group, _ items: FrequentItems, _ limit: Int) {
        for item in items.top(limit) {
            let name =
                item.isTruncated ? String(decoding: item.name, as: UTF8.self) + "..." : ValueForm.utf8.text(item.name)
            rows.append(Row(group: group, name: name, tally: item.tally, error: item.error))
        }
    }

    private mutating func add(_ group: Group, _ names: [String], _ tallies: [Tally]) {
        for (name, tally) in zip(names, tallies) where tally.entries > 0 {
            rows.append(Row(group: group, name: name, tally: tally))
        }
    }

    /// The labels of the histogram buckets between `bounds`.
    private static func classes(_ bounds: [String]) -> [String] {
        ["under \(bounds[0])"] + zip(bounds, bounds.dropFirst()).map { "\($0) to \($1)" } + [
            "\(bounds[bounds.count - 1]) or more"
        ]
    }

    // MARK: Printing

    func print(_ format: Format) throws {
        guard format == .table else { return try format.print(rows: ([total] + rows).map(fields)) }
        guard total.tally.entries > 0 else { return errorOutput("No queued entry matches.") }
        let stored =
            "The queues take \(bytesText(total.whole?.stored ?? 0)); compression ratio \(decimal(total.ratio ?? 1))."
        var lines = ["\(counted(total.tally.entries, "entry", "entries")), \(bytesText(total.tally.bytes)). \(stored)"]
        let width = rows.reduce(Group.key.title.count) { max($0, columnCount(label($1))) }
        let style = Style()
        for group in Group.allCases where rows.contains(where: { $0.group == group }) {
            let titles = group == .largest ? ["position", "bytes", "region"] : ["entries", "bytes", "share of bytes"]
            lines += ["", style.bold(line(group == .largest ? "largest entries" : group.title, width, titles))]
            lines += rows.filter { $0.group == group }.map { line(label($0), width, cells($0)) }
        }
        if let error = rows.map(\.error).max(), error > 0 {
            lines += ["", ">= marks an estimate, which can be too low by up to \(counted(error, "entry", "entries"))."]
        }
        try Output().print(lines)
    }

    private func fields(_ row: Row) -> [Field] {
        [
            Field("group", row.group.rawValue), Field("name", row.name), Field("entries", row.tally.entries),
            Field("rawBytes", row.tally.bytes), Field("error", row.error), Field("region", row.region).unlessNull,
            Field("position", row.position).unlessNull, Field("storedBytes", row.whole?.stored).unlessNull,
            Field("compressionRatio", row.ratio).unlessNull,
        ]
    }

    private func label(_ row: Row) -> String {
        var label = row.name.isEmpty ? "(none)" : printable(String(row.name.prefix(Self.nameWidthMax + 1)))
        guard columnCount(label) > Self.nameWidthMax else { return label }
        while columnCount(label) > Self.nameWidthMax - 3 { label.removeLast() }
        return label + "..."
    }

    private func cells(_ row: Row) -> [String] {
        guard row.group != .largest else { return [row.position.text, bytesText(row.tally.bytes), row.region.text] }
        let share = Double(row.tally.bytes) / Double(max(1, total.tally.bytes))
        let percent = percentText(share)
        let bar = String(repeating: "█", count: Int((share * Double(Self.barWidth)).rounded()))
        let text = String(repeating: " ", count: 4 - percent.count) + percent + (bar.isEmpty ? "" : " " + bar)
        return [(row.error > 0 ? ">=" : "") + row.tally.entries.text, bytesText(row.tally.bytes), text]
    }

    private func line(_ name: String, _ width: Int, _ cells: [String]) -> String {
        func spaces(_ count: Int) -> String { String(repeating: " ", count: max(0, count)) }
        let numbers = cells.prefix(2).map { " " + spaces(11 - $0.count) + $0 }.joined()
        return name + spaces(width - columnCount(name)) + numbers + "  " + cells[2]
    }
}
