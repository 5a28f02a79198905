import Foundation

/// `HoldfastBench --main-job`: runs each ``MainJob`` on Holdfast and its peers in turns, and prints the medians.
struct MainJobRunner {
    let options: Options
    let directory: String

    private static let duration = Duration.seconds(1)
    private static let holdfast = "holdfast"
    private static let spaced = "-spaced"

    private var contestants: [String] {
        let all = [Self.holdfast] + OutboxStore.Kind.allCases.flatMap { [$0.rawValue, $0.rawValue + Self.spaced] }
        return all.filter { name in options.peers.isEmpty || options.peers.contains { name.contains($0) } }
    }

    func run(_ jobs: [MainJob]) async throws {
        var random = SplitMix64(seed: options.seed)
        for job in jobs {
            let count = max(256, (1 << 20) / job.valueSize)
            let records = Records(.json, valueSize: job.valueSize, count: count, seed: options.seed)
            var results: [String: [MainJob.Figures]] = [:]
            for _ in 0..<options.roundsWanted {
                for name in contestants.shuffled(using: &random) {
                    results[name, default: []].append(try await run(job, on: name, records))
                }
            }
            print(table(job, results))
            fflush(nil)
        }
    }

    private func run(_ job: MainJob, on name: String, _ records: Records) async throws -> MainJob.Figures {
        let (path, arrivals) = ("\(directory)/\(name)", Arrivals(regions: job.reachableRegions))
        try FileManager.default.createDirectory(atPath: path, withIntermediateDirectories: false)
        defer {
            try? FileManager.default.removeItem(atPath: path)
            System.sync(directory)
        }
        let outbox: any Outbox
        if let kind = OutboxStore.Kind.allCases.first(where: { name.hasPrefix($0.rawValue) }) {
            let store = try OutboxStore(kind, regions: job.regions, records, at: path)
            outbox = PeerOutbox(store, job, isSpaced: name.hasSuffix(Self.spaced), to: arrivals)
        } else {
            outbox = try await HoldfastOutbox(job, records, at: path, to: arrivals)
        }
        do {
            let figures = try await job.run(on: outbox, arrivals, for: Self.duration)
            await outbox.close()
            return figures
        } catch {
            await outbox.close()
            throw BenchError("\(job.name), \(name): \(error)")
        }
    }

    private func table(_ job: MainJob, _ results: [String: [MainJob.Figures]]) -> String {
        func median(_ values: [Double]) -> Double { values.sorted()[values.count / 2] }
        func line(_ name: String, _ cells: [String]) -> String {
            cells.reduce("  " + name.padding(toLength: 15, withPad: " ", startingAt: 0)) { line, cell in
                line + String(repeating: " ", count: max(1, 14 - cell.count)) + cell
            }
        }
        let rates = results.mapValues { $0.map(\.writesPerSecond) }
        let best = rates.filter { $0.key != Self.holdfast }.values.max { median($0) < median($1) }
        let header = ["writes/s", "of best peer", "append µs", "99 % µs", "arrival µs", "CPU µs/write"]
        var lines = ["", "[\(job.name), medians of \(options.roundsWanted) rounds]", line("", header)]
        for name in contestants {
            let rounds = results[name] ?? []
            func cell(_ path: (MainJob.Figures) -> Double, decimals: Int = 0) -> String {
                String(format: "%.\(decimals)f", median(rounds.map(path)))
            }
            let ratio = best.map { String(format: "%.2f", median(zip(rounds, $0).map { $0.writesPerSecond / $1 })) }
            let cells = [
                cell(\.writesPerSecond), ratio ?? "-", cell(\.appendMedian), cell(\.appendPercentile99),
                cell(\.arrivalMedian), cell(\.processorPerWrite, decimals: 2),
            ]
            lines.append(line(name, cells))
        }
        return lines.joined(separator: "\n")
    }
}
