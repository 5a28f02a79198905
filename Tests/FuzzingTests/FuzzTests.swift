import Foundation
import Glibc
import HoldfastTesting
import TestSupport
import Testing

/// The length of the tests: in CI the corpus and some new inputs, in a long run as many as the time allows.
private enum Plan {
    /// The seconds of a long run, for all decoders together; 0 for the short run of CI.
    private static let seconds = Double(Rounds.count(0, variable: "HOLDFAST_FUZZ_SECONDS"))
    /// The seconds of a long run for one decoder.
    static func seconds(_ name: String) -> Double {
        let shares = targets.reduce(0) { $0 + $1.share }
        return seconds * (targets.first { $0.name == name }?.share ?? 0) / shares
    }
    static let seed = Rounds.seed(1)
    static let targets =
        FormatTargets.all + TextTargets.all + StoreTargets.all + LedgerTargets.all + LogTargets.all + WALTargets.all
    /// The number of new inputs; decoders that create files are slower, and get fewer.
    static func inputs(_ name: String) -> Int {
        let createsFiles = ["scenario", "load", "pages", "store", "recover", "ledger"].contains(name)
        return createsFiles ? Rounds.count(10, large: 40) : Rounds.count(250, large: 1000)
    }
}

@Suite("Decoders", .serialized, .throttled) struct FuzzTests {
    @Test(
        "on a changed input a decoder never traps, uses limited memory, and returns only what encodes back to it",
        arguments: Plan.targets.map(\.name)
    )
    func fuzz(name: String) async throws {
        let directory = try TemporaryDirectory()
        let note = FuzzNote(path: directory.appending("note"))
        Heap.prepare()
        let (seconds, seed, inputs) = (Plan.seconds(name), Plan.seed, Plan.inputs(name))
        await #expect(processExitsWith: .success) {
            [
                name = name as String, path = note.path as String, seconds = seconds as Double, seed = seed as UInt64,
                inputs = inputs as Int
            ] in
            let target = Plan.targets.first { $0.name == name }
            FuzzRun.main(try #require(target), seed: seed, inputs: inputs, seconds: seconds, path)
        }
        guard let report = note.report, !report.hasPrefix("broken") else {
            let input = try #require(note.input, "\(name): the process ended before its first input")
            let line = "\(name)-seed-\(seed) \(Data(input).base64EncodedString())"
            let what = note.report ?? "the process was ended. \(note.errorOutput)"
            Issue.record("\(name): \(what)\nFor Corpus/\(name).txt:\n\(line)")
            return
        }
        print("figure: \(report)")
    }
}
