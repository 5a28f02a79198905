import HoldfastJournal
import HoldfastPlatform
import HoldfastTesting
import TestSupport
import Testing

@Suite("After a power loss", .throttled) struct PowerTests {
    private struct Left {
        var acknowledged: [Record] = []
        /// The record whose write threw.
        var inFlight: Record?
        var freed: UInt64
        var id = JournalID(high: 1, low: 2)
    }

    /// Appends and frees until the power fails.
    ///
    /// The result is nil if it failed before the journal was there, or not at all.
    private func run(_ disk: SimulatedDisk, seed: UInt64) throws -> Left? {
        var random = SplitMix64(seed: seed)
        var limits = Journal.Limits()
        limits.fileSizeBytes = 4096 * .random(in: 3...6, using: &random)
        limits.files = .random(in: 2...4, using: &random)
        let first = UInt64.random(in: 1...1000, using: &random)
        var left = Left(freed: first - 1)
        guard var journal = try? Journal(on: disk, id: left.id, first: first, limits: limits) else { return nil }
        for _ in 0..<40 {
            let number = journal.nextNumber
            // Three quarters of them fit into one page, and half of those into a sector.
            let max = [100, 480, 3840, journal.contentSizeMax].randomElement(using: &random) ?? 0
            let record = Record(number: number, mark: 7, content: content(number, size: size(&random, max: max)))
            while true {
                do throws(JournalError) {
                    _ = try journal.append(record.content, mark: 7)
                    left.acknowledged.append(record)
                    break
                } catch {
                    if case .full = error {
                        left.freed = number - 1
                        journal.free(through: left.freed)
                        continue
                    }
                    if case .failed(let cause) = error {
                        left.inFlight = record
                        #expect(throws: JournalError.failed(cause)) { _ = try journal.append([1]) }
                    }
                    return left
                }
            }
            if Int.random(in: 0..<6, using: &random) == 0 {
                left.freed = .random(in: left.freed...number, using: &random)
                journal.free(through: left.freed)
            }
        }
        return nil
    }

    @Test(
        "after a power loss every acknowledged record is there, and the last one is complete or missing",
        arguments: Rounds.quarter(1...3 as ClosedRange<UInt64>)
    )
    func cuts(seed: UInt64) throws {
        var random = SplitMix64(seed: seed)
        let directory = try TemporaryDirectory()
        var (cuts, torn, whole) = (0, 0, 0)
        for calls in 4... {
            let disk = SimulatedDisk(calls: calls)
            guard let left = try run(disk, seed: seed) else { break }
            cuts += 1
            #expect(disk.violation == nil)
            // None, all, and some of the sectors.
            for share in [0, 8, .random(in: 1...7, using: &random)] {
                try disk.leave(in: directory.path) { Int.random(in: 0..<8, using: &random) < share }
                let found = try Journal.records(in: directory.path, id: left.id, after: left.freed)
                for name in try FileSystem.names(in: directory.path) {
                    try FileSystem.remove("\(directory.path)/\(name)")
                }
                let needed = left.acknowledged.filter { $0.number > left.freed }
                let context: Comment = "seed \(seed), calls \(calls), share \(share)"
                if let inFlight = left.inFlight, found.records.count > needed.count {
                    whole += 1
                    #expect(found.records == needed + [inFlight], context)
                    #expect(found.end == .clean, context)
                } else if found.end != .clean {
                    torn += 1
                    #expect(found.end == (left.inFlight.map { .torn($0.number) }), context)
                    #expect(found.records == needed, context)
                } else {
                    #expect(found.records == needed, context)
                }
            }
        }
        // The workload has ended, and each result has occurred.
        #expect(cuts == 80 && torn > 10 && whole > 40, "\(cuts) cuts, \(torn) torn, \(whole) whole")
    }
}
