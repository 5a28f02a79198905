internal import HoldfastCore
internal import HoldfastTextFormats

extension ClusterStatus {
    /// The output for a terminal: the tables, then the problems.
    package func table(_ problems: [Problem]) -> [String] {
        let sender = isLocal ? "It has a local store" : leader.map { "The leader is \($0)" } ?? "No leader is known"
        var lines = ["Status from \(member). \(sender)."]
        if let epoch, let actingPrimary {
            let automatic = isFailoverAutomatic ? "on" : "off"
            lines[0] += " Acting primary: \(actingPrimary), epoch \(epoch). Automatic failover: \(automatic)."
        }
        lines = lines.map { printable($0) }
        if !replicas.isEmpty {
            let rows = replicas.map { replica in
                [
                    replica.member, replica.member == leader ? "leads" : "follows", "\(replica.lag)",
                    durationText(replica.silentMs / 1000 * 1000), replica.disk.map { bytesText($0.freeBytes) } ?? "-",
                    replica.address ?? "-",
                ]
            }
            lines +=
                [""]
                + Self.rows(
                    [["replica", "role", "lag", "silent", "disk free", "HTTP API"]] + rows,
                    numbers: [2, 3, 4]
                )
        }
        if !regions.isEmpty {
            let titles = ["region", "role", "state", "queue", "oldest", "dead", "deliveries", "settings"]
            let rows = regions.map { region in
                [
                    region.region, region.role, region.state, "\(region.entries)",
                    region.entries > 0 ? durationText(region.oldestMs) : "-", "\(region.dead)", region.deliveryText,
                    region.settingsText,
                ]
            }
            lines += [""] + Self.rows([titles] + rows, numbers: [3, 4, 5])
        }
        for notice in notices ?? [] { lines += ["", "Note: \(printable(notice))."] }
        for problem in problems {
            lines += ["", printable(problem.text), "  next: \(printable(problem.next))"]
        }
        return lines + (problems.isEmpty ? ["", "No problems."] : [])
    }

    private static func rows(_ rows: [[String]], numbers: Set<Int>) -> [String] {
        let rows = rows.map { row in row.map { printable($0) } }
        let widths = rows[0].indices.map { column in rows.map { $0[column].count }.max() ?? 0 }
        return rows.map { row in
            let cells = row.indices.map { column in
                let padding = String(repeating: " ", count: widths[column] - row[column].count)
                return numbers.contains(column) ? padding + row[column] : row[column] + padding
            }
            var line = cells.joined(separator: "  ")
            while line.last == " " { line.removeLast() }
            return line
        }
    }
}

extension ClusterStatus.Region {
    fileprivate var deliveryText: String {
        if isPaused { return "paused" }
        guard let hasAddress else { return "unknown" }
        guard hasAddress else { return entries > 0 ? "no address" : "-" }
        return delivery?.failure.map { "\($0.reason), \($0.positionsText)" } ?? "good"
    }

    fileprivate var settingsText: String {
        guard let settings = try? ReplaySettings(JSONFields(json: replay) ?? [:]) else { return "-" }
        let outcome = settings.exhaustion == .halt ? "pauses" : "dead letter"
        let refusal = settings.attemptsMax.map { "refused \($0) times: \(outcome)" } ?? "refused: no limit on attempts"
        return
            "\(refusal); \(settings.batchEntriesMax) per batch, timeout \(durationText(Int64(settings.timeoutMilliseconds)))"
            + (settings.entriesPerSecondMax.map { ", \($0) per second" } ?? "")
    }
}
