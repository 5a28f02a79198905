import HoldfastTesting
import RegionFailover
import ReplayFormat
import ReplayStore
import TestSupport
import Testing

@Suite("Memory use of subcommands", .serialized, .throttled, .needsPython) struct MemoryTests {
    private let region: RegionID = "eu"

    /// Runs the tool with a limit of `kibibytes` on its data segment.
    private func run(_ kibibytes: Int, _ arguments: [String]) throws -> Tool.Outcome {
        let script = "ulimit -d \(kibibytes) && exec \"$@\""
        return try Tool.run(["-c", script, "sh", Tool.path()] + arguments, program: "/bin/sh")
    }

    private func open(_ path: String) async throws -> ReplayStore {
        try await ReplayStore.open(path, .existing, options: .testing(mapSizeBytes: 4 << 30)) {
            (_) throws(HoldfastError) in
            ()
        }.0
    }

    private func write(_ sequence: UInt64, _ bytes: Int, key: String = "k") -> OutstandingWrite {
        OutstandingWrite(
            origin: "us",
            incarnation: 0,
            sequence: sequence,
            key: Array(key.utf8),
            value: [UInt8](repeating: UInt8(truncatingIfNeeded: sequence), count: bytes)
        )
    }

    @Test("check does not load all dead letters into memory at once") func deadLetters() async throws {
        let made = try ToolStore()
        let store = try await open(made.path)
        for sequence in 1...12 as ClosedRange<UInt64> {
            try await store.appendParked(write(sequence, 16 << 20), to: region)
        }
        await store.close()
        let outcome = try run(160 << 10, ["check", made.path, "--level", "full"])
        #expect(outcome.status == 0 && !outcome.isSignalled, "\(outcome.errorOutput)")
    }

    @Test("training a dictionary does not load every large value into memory") func samples() async throws {
        let made = try ToolStore()
        let store = try await open(made.path)
        for sequence in 1...220 as ClosedRange<UInt64> {
            let write = write(sequence, 1 << 20)
            _ = try await store.append(.known([write]), to: [region], ifEpoch: nil, at: Timestamp(milliseconds: 0))
        }
        await store.close()
        let copy = made.directory.appending("copy")
        let outcome = try run(160 << 10, ["compact", made.path, "--to", copy, "--train-dictionary"])
        #expect(outcome.status == 0 && !outcome.isSignalled, "\(outcome.errorOutput)")
        #expect(try Tool.run(["check", copy, "--level", "full"]).status == 0)
    }

    @Test("a key with the highest possible dictionary number crashes no subcommand") func lastDictionary() async throws
    {
        let made = try ToolStore()
        try made.run("append", "--region", "eu", input: ToolStore.lines(1...400))
        let store = try await open(made.path)
        try await store.transact { (transaction) throws(HoldfastError) in
            try transaction.put([], key: DictionaryRow.key(.max, copy: 0), in: .dictionaries)
        }
        await store.close()
        let copy = made.directory.appending("copy")
        let trained = try made.run("compact", "--to", copy, "--train-dictionary")
        #expect(try object(trained.output)?["dictionary"] as? Int == 1, "\(trained.errorOutput)")
        #expect(try Tool.run(["check", copy, "--level", "full"]).status == 0)
    }

    @Test("the memory of a check does not grow with the entries") func entries() async throws {
        var peaks: [Int] = []
        for count in [1, 12] as [UInt64] {
            let made = try ToolStore()
            let store = try await open(made.path)
            for start in (0..<count).map({ $0 * 50_000 }) {
                let writes = (start..<(start + 50_000)).map { write($0, 0) }
                _ = try await store.append(.known(writes), to: [region], ifEpoch: nil, at: Timestamp(milliseconds: 0))
            }
            await store.close()
            peaks.append(try peakKibibytes(["check", made.path, "--level", "full"]))
        }
        #expect(peaks[1] - peaks[0] < 6 << 10, "\(peaks)")
    }

    @Test(
        "no subcommand holds all dead letters in memory",
        arguments: Rounds.sample(
            [
                "dump STORE", "recover STORE --to NEW", "dlq retry STORE --region eu --all",
                "dlq drop STORE --region eu --all --yes",
            ],
            step: 4
        )
    )
    func allDeadLetters(command: String) async throws {
        let mebibytes = Rounds.count(64, thorough: 400)
        let made = try ToolStore()
        let store = try await open(made.path)
        for start in 0..<UInt64(mebibytes) {
            // The dead letters of one key are retried in one transaction, so that they keep their order.
            let writes = (1...16).map { write(16 * start + $0, 64 << 10, key: "k\(start)") }
            _ = try await store.append(.known(writes), to: [region], ifEpoch: nil, at: Timestamp(milliseconds: 0))
        }
        await store.close()
        try #require(try made.run("park", "--region", "eu", "--all", "--yes").status == 0)
        let paths = ["STORE": made.path, "NEW": made.directory.appending("new")]
        let arguments = command.split(separator: " ").map { paths[String($0)] ?? String($0) }
        let baseline = try peakKibibytes(["check", made.path, "--level", "full"])
        #expect(try peakKibibytes(arguments) - baseline < 56 << 10)
    }

    @Test("recover needs little memory for each gap that scattered dead letters leave in a queue")
    func scatteredDeadLetters() throws {
        let gaps = Rounds.count(26_000, thorough: 100_000)
        let made = try ToolStore()
        let pair = #"{"key":"queued","value":""}\#n{"key":"parked","value":""}\#n"#
        try #require(try made.run("append", "--region", "eu", input: String(repeating: pair, count: gaps)).status == 0)
        try #require(try made.run("park", "--region", "eu", "--key", "parked", "--yes").status == 0)
        let baseline = try peakKibibytes(["check", made.path, "--level", "full"])
        let peak = try peakKibibytes(["recover", made.path, "--to", made.directory.appending("new")])
        #expect((peak - baseline) << 10 < 16 << 20 + 600 * gaps)
    }

    @Test("a retry does not keep the queue resident while it checks the order of the writes")
    func retryBehindLongQueue() async throws {
        let made = try ToolStore()
        try made.run("append", "--region", "eu", input: #"{"key":"parked","value":""}"#)
        try #require(try made.run("park", "--region", "eu", "--key", "parked", "--yes").status == 0)
        let store = try await open(made.path)
        for sequence in 1...UInt64(64) {
            let noise = Noise.write(sequence, 1 << 20)
            _ = try await store.append(.known([noise]), to: [region], ifEpoch: nil, at: Timestamp(milliseconds: 0))
        }
        await store.close()
        let baseline = try peakKibibytes(["check", made.path, "--level", "full"])
        #expect(try peakKibibytes(["dlq", "retry", made.path, "--region", "eu", "--all"]) - baseline < 40 << 10)
    }

    /// The largest resident size of the tool.
    ///
    /// The kernel's figure includes the process from which the tool was forked, so a small one must start it.
    private func peakKibibytes(_ arguments: [String]) throws -> Int {
        let script = """
            import resource, subprocess, sys
            subprocess.run(sys.argv[1:], stdout=subprocess.DEVNULL, check=True)
            print(resource.getrusage(resource.RUSAGE_CHILDREN).ru_maxrss)
            """
        let outcome = try Tool.run([Tool.python, "-c", script, Tool.path()] + arguments, program: "/usr/bin/env")
        try #require(outcome.status == 0, "\(outcome.errorOutput)")
        return try #require(Int(outcome.output.filter(\.isNumber)))
    }
}
