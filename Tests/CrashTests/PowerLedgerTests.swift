import Foundation
import Holdfast
import HoldfastTesting
import TestSupport
import Testing

@testable import DurabilityTests

@Suite("A power loss under a receiver's store", .serialized, .throttled) struct PowerLedgerTests {
    private static let imagesOfCut = 5
    /// The creation makes few writes, so in some image each of them is the only missing one.
    private static let imagesOfMaking = 8 * Remainder.allCases.count
    private static let cuts = max(20, PowerTally.imagesWanted / 10)

    /// The calls of a trace, and the events that mark them.
    private struct Calls {
        var created = Int.max
        var calls: [(call: LedgerCall, issued: Int, done: Int)] = []
        var end: UInt64 { (calls.flatMap(\.call.sequences).max() ?? 0) + 1 }

        init(_ trace: Trace) throws {
            for (number, event) in trace.events.enumerated() {
                guard case .mark(let text) = event else { continue }
                switch text {
                case "created": created = number
                case "done": calls[calls.count - 1].done = number
                default: calls.append((try JSONDecoder().decode(LedgerCall.self, from: Data(text.utf8)), number, .max))
                }
            }
            try #require(created < .max && !calls.isEmpty)
        }

        /// The calls that had been made, with the outcomes that their callers knew.
        func known(at cut: Int) -> [LedgerCall] {
            calls.filter { $0.issued < cut }.map {
                LedgerCall($0.call.sequences, epoch: $0.call.epoch, $0.done < cut ? .returned : .unknown)
            }
        }
    }

    @Test(
        "after a power loss a receiver's store has every applied write, and no call is half done",
        arguments: [Rounds.seed(20_261_123)]
    )
    func keepsWhatWasApplied(seed: UInt64) async throws {
        var random = SplitMix64(seed: seed)
        let recorder = try Recorder()
        var disk = try Disk(recorder.root)
        let trace = try recorder.record(
            ["ledger", recorder.root + "/ledger", recorder.marks, "\(seed)", "40"],
            program: Tool.worker
        )
        let rebuilt = try PowerLossTests.rebuilt(trace, disk)
        #expect(try rebuilt.differences(from: recorder.root) == [], "the trace is not all there is")
        let calls = try Calls(trace)
        var tally = PowerTally()
        // Each moment of the creation, and the one after the last call.
        let points =
            Array(1...calls.created) + [trace.events.count]
            + (0..<Self.cuts).map { _ in Int.random(in: 1...trace.events.count, using: &random) }
        for point in points.sorted() {
            while disk.cut < point { try disk.happen(trace.events[disk.cut]) }
            tally.cuts += 1
            let known = calls.known(at: point)
            tally.promises += known.count { $0.fate == .returned }
            let isMade = point > calls.created
            for index in 0..<(isMade ? Self.imagesOfCut : Self.imagesOfMaking) {
                let remainder = Remainder.allCases[tally.images % Remainder.allCases.count]
                var image = disk.image(remainder, &random)
                try image.addMapped(from: recorder.root, &random)
                tally.images += 1
                let scratch = try Recorder.scratch()
                try image.write(to: scratch.path)
                let faults = try await verify(
                    scratch.path + "/ledger",
                    known: known,
                    end: calls.end,
                    isMade: isMade,
                    tally: &tally
                )
                try #require(
                    faults.isEmpty,
                    "seed \(seed), cut \(point) of \(trace.events.count), image \(index), \(remainder): \(faults)"
                )
            }
        }
        print(
            "power loss under a ledger: \(tally.images) images of \(tally.cuts) cuts, \(tally.promises) promises held, "
                + "seed \(seed): \(tally.words(tally.outcomes))"
        )
    }

    private func verify(
        _ path: String,
        known: [LedgerCall],
        end: UInt64,
        isMade: Bool,
        tally: inout PowerTally
    ) async throws -> [String] {
        do throws(HoldfastError) {
            let ledger = try await AppliedLedger.open(at: path, mapSizeBytes: 1 << 30)
            tally.outcomes["opened", default: 0] += 1
            var faults = try await LedgerContents(ledger, before: end).faults(after: known)
            // Callers without an answer call again.
            for call in known { try await LedgerCall(call.sequences, epoch: nil).apply(to: ledger) }
            let all = Set(known.flatMap(\.sequences))
            if try await LedgerContents(ledger, before: end).effects != all { faults.append("not all is there") }
            await ledger.close()
            return faults
        } catch {
            guard !isMade else { return ["refused: \(error)"] }
            // No caller was told that the store exists, so it may be created again.
            tally.outcomes["\(error.code) while it was made", default: 0] += 1
            do throws(HoldfastError) {
                await (try await AppliedLedger.create(at: path, mapSizeBytes: 1 << 30)).close()
                return []
            } catch {
                return ["cannot be made again: \(error)"]
            }
        }
    }
}
