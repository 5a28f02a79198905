import Foundation
import Holdfast
import ProfileDatabase

/// Compares write-ahead replication with an outbox: `profiles-bench DIRECTORY`.
///
/// The primary and the region with the store run in this process, each with a SQLite database that syncs every commit.
/// Timers delay the messages between them. The modes take turns, and each figure is the median of its rounds.
@main enum Bench {
    private static let (rounds, seconds) = (3, 3.0)

    static func main() async throws {
        guard CommandLine.arguments.count == 2 else { return print("usage: profiles-bench DIRECTORY") }
        print(
            "| round trip to the store | callers | write-ahead: writes/s | median wait | outbox: writes/s | median wait |"
        )
        print("|--:|--:|--:|--:|--:|--:|")
        for (roundTrip, callers) in [(0, 1), (0, 256), (100, 1), (100, 256)] {
            var results: [[Measurement]] = [[], []]
            for _ in 0..<rounds {
                for (index, mode) in [Pair.writeAhead, Pair.outbox].enumerated() {
                    results[index].append(try await measure(mode, .milliseconds(roundTrip), callers))
                }
            }
            let cells = results.map {
                String(format: "%.0f | %.1f ms", median($0.map(\.rate)), median($0.map(\.waitMilliseconds)))
            }
            print("| \(roundTrip) ms | \(callers) | \(cells.joined(separator: " | ")) |")
        }
    }

    private typealias Measurement = (rate: Double, waitMilliseconds: Double)

    private static func median(_ values: [Double]) -> Double { values.sorted()[values.count / 2] }

    private static func measure(_ mode: Pair.Mode, _ roundTrip: Duration, _ callers: Int) async throws -> Measurement {
        let directory = "\(CommandLine.arguments[1])/profiles-bench-\(UUID())"
        try FileManager.default.createDirectory(atPath: directory, withIntermediateDirectories: false)
        defer { try? FileManager.default.removeItem(atPath: directory) }
        let pair = try await mode(directory, roundTrip)
        let services = pair.services.map { service in Task { try await service() } }
        try await pair.write("first", Array(#"{"op":"delete","id":"nobody"}"#.utf8))
        let start = ContinuousClock.now
        let waits = try await withThrowingTaskGroup { group in
            for caller in 0..<callers {
                group.addTask {
                    var waits: [Double] = []
                    while ContinuousClock.now < start + .seconds(seconds) {
                        let json = #"{"op":"put","id":"user\#(caller)","name":"name \#(waits.count)"}"#
                        let wait = try await ContinuousClock().measure {
                            try await pair.write("\(caller)-\(waits.count)", Array(json.utf8))
                        }
                        waits.append(wait / .milliseconds(1))
                    }
                    return waits
                }
            }
            return try await group.reduce(into: []) { $0 += $1 }
        }
        let rate = Double(waits.count) / ((ContinuousClock.now - start) / .seconds(1))
        for service in services {
            service.cancel()
            try await service.value
        }
        return (rate, median(waits))
    }
}
