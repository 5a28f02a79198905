import Foundation
import TestSupport

/// The entries that a damage can cost.
enum RotCosts {
    /// These positions, by region.
    case entries([String: Set<UInt64>])
    /// The entries of one record of the journal.
    case oneRecord
    case unknown
}

extension RotSubject {
    private struct Recovery: Decodable {
        struct Range: Decodable {
            var first: UInt64
            var last: UInt64
        }
        struct Region: Decodable {
            var region: String
            var lost: [Range]
            var unaccounted: UInt64
            var unknownAck: Bool
        }
        var complete: Bool
        var controllerNew: Bool
        var regions: [Region]
    }

    /// The errors in a recovery of the store at `path`, and in the new store.
    ///
    /// `costs`: The entries that the damage can cost.
    func recoverFaults(
        _ path: String,
        isClean: Bool,
        _ costs: RotCosts,
        environment: [String: String] = [:],
        _ tally: inout RotTally
    ) throws -> [String] {
        let new = path + "/new"
        let outcome = try Tool.run(
            ["recover", path + "/store", "--to", new, "--local", "us", "--epoch", "1", "--format", "json"],
            environment: environment
        )
        if outcome.isSignalled { return ["recover: signal \(outcome.status)"] }
        guard outcome.status == 0 || outcome.status == 65, !outcome.output.isEmpty else {
            tally.add("refused by recover")
            return isClean || outcome.status != 65 ? ["recover: \(outcome.status) \(outcome.errorOutput)"] : []
        }
        let report = try JSONDecoder().decode(Recovery.self, from: Data(outcome.output.utf8))
        guard report.complete == (outcome.status == 0) else { return ["recover: \(outcome.status), \(outcome.output)"] }
        tally.add(report.complete ? "recovered whole" : "recovered in part")
        let check = try Tool.run(["check", new, "--level", "deep"])
        guard check.status == 0 else { return ["recover made a store that is not clean: \(check.output)"] }
        let replay = try Tool.run(["replay", new], program: Tool.worker)
        guard replay.status == 0, replay.lines.last == "clean" else { return ["recover: replay: \(replay)"] }
        var faults = entryFaults(report, replay.lines, costs).map { "\($0): \(outcome.output)" }
        for told in report.regions where !told.lost.isEmpty || told.unaccounted > 0 || told.unknownAck {
            let isMarked = replay.lines.contains { $0.hasPrefix("queue \(told.region) ") && $0.hasSuffix(" true") }
            if !isMarked { faults.append("recover does not mark \(told.region) as needing a resynchronisation") }
        }
        if report.complete {
            let state = replay.lines.filter { !$0.hasPrefix("entry") && !$0.hasPrefix("event") }
            let right = replayed.filter { !$0.hasPrefix("entry") && !$0.hasPrefix("event") }
            if state != right { faults.append("recover says that it is complete: \(state), not \(right)") }
        }
        return faults
    }

    /// The errors in the entries of a recovered store.
    private func entryFaults(_ report: Recovery, _ lines: [String], _ costs: RotCosts) -> [String] {
        var faults: [String] = []
        var lost: [String: Set<UInt64>] = [:]
        var found: [String: Set<UInt64>] = [:]
        for line in lines where line.hasPrefix("entry ") && !line.isOfSecondLife {
            let words = line.split(separator: " ").map(String.init)
            let position = UInt64(words[2]) ?? 0
            found[reach.nameless[words[1]] ?? words[1], default: []].insert(position)
            let isUnknown = report.regions.first { $0.region == words[1] }?.unknownAck ?? false
            if entries[words[1]]?[position] != line, !isUnknown {
                faults.append("recover brings back what was not queued: \(line)")
            }
        }
        for (region, all) in entries {
            let missing = Set(all.keys).subtracting(found[region] ?? [])
            let told = report.regions.first { $0.region == region }
            let isReported = missing.allSatisfy { position in
                told?.lost.contains { ($0.first...$0.last).contains(position) } ?? false
            }
            // Without the region's row, the end of its queue is unknown.
            let isUnknown = told.map { $0.unknownAck || $0.unaccounted > 0 } ?? report.controllerNew
            if !isReported, !isUnknown {
                faults.append("recover leaves out without a word: \(region) \(missing.sorted())")
            }
            if !missing.isEmpty { lost[region] = missing }
        }
        if !reach.isWithin(costs, lost) { faults.append("recover leaves out what can be read: \(lost)") }
        return faults
    }
}
