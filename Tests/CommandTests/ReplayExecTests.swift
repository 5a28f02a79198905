import Foundation
import HoldfastTesting
import TestSupport
import Testing

@Suite("holdfast replay", .throttled) struct ReplayExecTests {
    /// A command that fails once in each of four ways, and then in one of six runs.
    ///
    /// The seed, the batch and the number of the run decide which runs fail.
    private static let flaky = """
        echo >> runs
        run=$(wc -l < runs)
        how=$(( $(printf '%s' "$SEED $HOLDFAST_FIRST $run" | cksum | cut -d ' ' -f 1) / 7 % 24 ))
        [ $run -gt 5 ] || how=$(( run - 2 ))
        case $how in
        0) exit 75 ;;
        1) cat >> received; exit 75 ;;
        2) head -n 3 >> received; echo 'only three' >&2; exit 1 ;;
        3) cat >> received; kill -9 $$ ;;
        *) cat >> received ;;
        esac
        """

    @Test("a command that fails at random gets every entry, in order", arguments: Rounds.quarter(1...3))
    func random(seed: Int) throws {
        let receiver = try CommandReceiver(1...600)
        try receiver.store.run("region replay", "eu", "--batch-entries", "20")
        let outcome = try receiver.run("SEED=\(seed); \(Self.flaky)", "--once", "--format", "json")
        try #require(outcome.status == 0, "seed \(seed): \(outcome.errorOutput)")
        let sequences = try receiver.sequences()
        #expect(withoutRepetitions(sequences) == Array(1...600), "seed \(seed)")
        #expect(sequences.count > 600, "seed \(seed): nothing failed")
        let summary = try #require(
            try outcome.errorOutput.split(separator: "\n").last.flatMap { try object(String($0)) }
        )
        #expect(summary["received"] as? Int == 600)
        #expect(summary["left"] as? Int == 0)
        #expect((summary["refused"] as? Int ?? 0) > 0)
        #expect((summary["unavailable"] as? Int ?? 0) > 0)
        #expect(try receiver.store.run("check", "--level", "full").status == 0)
    }

    @Test(
        "a replay that is killed at any moment loses no entry",
        arguments: Rounds.quarter(1...2 as ClosedRange<UInt64>)
    )
    func killed(seed: UInt64) throws {
        let receiver = try CommandReceiver(1...2000)
        try receiver.store.run("region replay", "eu", "--batch-entries", "20")
        var random = SplitMix64(seed: seed)
        var kills = 0
        while kills < 12 {
            let process = receiver.process("cat >> received")
            process.standardError = FileHandle.nullDevice
            try process.run()
            usleep(UInt32.random(in: 0...150_000, using: &random))
            let isRunning = process.isRunning
            kill(process.processIdentifier, SIGKILL)
            process.waitUntilExit()
            guard isRunning else { break }
            kills += 1
        }
        #expect(try receiver.run("cat >> received", "--once").status == 0)
        #expect(withoutRepetitions(try receiver.sequences()) == Array(1...2000), "seed \(seed), \(kills) kills")
        #expect(kills > 0, "seed \(seed)")
        #expect(try receiver.store.statistics("eu")["acknowledged"] as? Int == 2000)
    }

    @Test("a replay can fill another store: each write arrives once, with the same bytes") func otherStore() throws {
        let receiver = try CommandReceiver(1...10)
        let odd = (0...255).map { byte in
            let bytes = Data([UInt8(byte), 0xFF, 0, 10, UInt8(byte)]).base64EncodedString()
            return #"{"origin":"ap","incarnation":\#(byte % 3),"sequence":\#(byte),"keyBase64":"\#(bytes)","#
                + #""valueBase64":"\#(bytes)","kind":"\#(byte % 5 == 0 ? "delete" : "put")","clockBase64":"\#(bytes)"}"#
        }
        try receiver.store.run("append", "--region", "eu", input: odd.joined(separator: "\n") + "\n")
        let before = try receiver.store.run("records", "--values", "hex").lines
        let script = """
            [ -d other ] || "$HOLDFAST" init other --local us --regions us,eu > out
            "$HOLDFAST" append other --region eu > out || exit 75
            echo >> runs
            [ $(wc -l < runs) != 2 ] || exit 75
            """
        let outcome = try receiver.run(script, "--once")
        #expect(outcome.status == 0, "\(outcome.errorOutput)")
        let after = try Tool.run(["records", receiver.path + "/other", "--values", "hex"]).lines
        // Everything is equal except for the time of the append.
        let withoutTime = { (line: String) in line.replacing(/"enqueuedAtMs":[0-9]+/, with: "") }
        #expect(after.map(withoutTime) == before.map(withoutTime))
        #expect(after.count == 266)
    }

    // MARK: Exit of the command

    @Test(
        "the command's exit decides whether the region has refused or could not be reached",
        arguments: Rounds.quarter([
            ("exit 75", "unavailable"), ("kill -9 $$", "unavailable"), ("kill -TERM $$", "unavailable"),
            ("(exit 137)", "unavailable"), ("/nowhere/command", "unavailable"), ("exit 126", "unavailable"),
            ("exit 255", "unavailable"), ("exit 1", "refused"), ("exit 74", "refused"), ("(", "refused"),
        ])
    )
    func endings(ending: String, outcome: String) throws {
        let receiver = try CommandReceiver(1...3)
        let script =
            "if [ -e tried ]; then cat > received; else touch tried; \(ending == "(" ? "eval '('" : ending); fi"
        let run = try receiver.run(script, "--once", "--verbose", "--format", "jsonl")
        #expect(run.status == 0, "\(run.errorOutput)")
        let told = try run.errorOutput.split(separator: "\n").compactMap { try object(String($0)) }
        // After a failure the next batch may be half as long, so one or more batches follow.
        #expect(told.compactMap { $0["outcome"] as? String }.prefix(2) == [outcome, "received"])
        #expect(told.first?["first"] as? Int == 1)
        #expect(told.dropFirst().first?["attempt"] as? Int == 2)
        #expect(try receiver.store.statistics("eu")["entries"] as? Int == 0)
    }

    @Test(
        "a command that could not reach the region gets batches of the same size again, and any other smaller ones",
        arguments: [("exit 255", 16), ("cat > /dev/null; exit 255", 8), ("exit 75", 8), ("kill -9 $$", 8)]
    )
    func sizes(ending: String, next: Int) throws {
        let receiver = try CommandReceiver(1...40)
        let script = #"echo "$HOLDFAST_THROUGH" >> said; [ -e tried ] || { touch tried; \#(ending); }; cat > received"#
        let run = try receiver.run(script, "--once")
        #expect(run.status == 0, "\(run.errorOutput)")
        #expect(try receiver.text("said").hasPrefix("16\n\(next)\n"))
    }

    @Test("the command's environment contains the batch, the attempt and the epoch") func environment() throws {
        let receiver = try CommandReceiver(1...40)
        try receiver.store.run("region fail", "us")
        let script =
            #"echo "$HOLDFAST_REGION $HOLDFAST_FIRST $HOLDFAST_THROUGH $HOLDFAST_ATTEMPT $HOLDFAST_EPOCH" >> said"#
        let again = "\(script); [ -e tried ] || { touch tried; exit 75; }; cat > received"
        #expect(try receiver.run(again, "--once").status == 0)
        let said = try receiver.text("said").split(separator: "\n").map(String.init)
        #expect(said.prefix(2) == ["eu 1 16 1 2", "eu 1 8 2 2"])
        #expect(said.last?.hasPrefix("eu ") == true && said.last?.contains(" 40 1 2") == true)
    }

    @Test("replay does not wait for the input that a command leaves, nor for its background processes")
    func unread() throws {
        let receiver = try CommandReceiver(1...1)
        let value = String(repeating: "x", count: 900_000)
        let line = #"{"origin":"us","incarnation":0,"sequence":2,"key":"k","value":"\#(value)"}"# + "\n"
        try receiver.store.run("append", "--region", "eu", input: line)
        let script = "[ -e left ] && exec cat > received; exec 3<&0; sleep 100 <&3 & echo $! > left"
        let outcome = try receiver.run(script, "--once", "--verbose")
        #expect(outcome.status == 0, "\(outcome.errorOutput)")
        for process in try receiver.text("left").split(separator: "\n").compactMap({ Int32($0) }) {
            // The replay has ended before it.
            #expect(CommandReceiver.isAlive(process))
            kill(process, SIGKILL)
        }
    }

    @Test("the command gets only the three standard descriptors, and replay's signal settings do not apply to it")
    func inherited() throws {
        let receiver = try CommandReceiver(1...1)
        let script = "cat > in; ls /proc/self/fd > descriptors; grep -E 'Sig(Blk|Ign)' /proc/self/status > signals"
        #expect(try receiver.run(script, "--once").status == 0)
        // `ls` itself has the fourth one open, for the directory that it lists.
        #expect(try receiver.text("descriptors") == "0\n1\n2\n3\n")
        for line in try receiver.text("signals").split(separator: "\n") {
            let mask = try #require(UInt64(line.suffix(16), radix: 16))
            // SIGPIPE, SIGXFSZ, SIGINT and SIGTERM.
            for signal in [13, 25, 2, 15] { #expect(mask & 1 << UInt64(signal - 1) == 0, "\(line)") }
        }
    }

    @Test("replay kills a command that takes too long, with its child processes") func timeout() throws {
        let receiver = try CommandReceiver(1...5)
        try receiver.store.run("region replay", "eu", "--timeout", "300ms")
        let script = """
            if [ -e child ]; then cat >> received; exit; fi
            sleep 1000 & echo $! > child
            wait
            """
        let outcome = try receiver.run(script, "--once", "--verbose")
        #expect(outcome.status == 0, "\(outcome.errorOutput)")
        #expect(outcome.errorOutput.contains("killed after"))
        let child = try #require(Int32(try receiver.text("child").dropLast()))
        #expect(!CommandReceiver.isAlive(child))
        #expect(try receiver.sequences() == Array(1...5))
    }

    // MARK: End of a replay

    @Test("after a signal, replay finishes the current batch and sends no other", arguments: [SIGTERM, SIGINT])
    func signalled(signal: Int32) throws {
        let receiver = try CommandReceiver(1...100)
        let script = "touch begun; while [ ! -e go ]; do sleep 0.01; done; cat >> received"
        let process = try receiver.start(script, [])
        kill(process.processIdentifier, signal)
        usleep(50_000)
        #expect(process.isRunning)
        try receiver.make("go")
        process.waitUntilExit()
        #expect(process.terminationReason == .exit)
        #expect(process.terminationStatus == 0)
        #expect(try receiver.sequences() == Array(1...16))
        #expect(try receiver.store.statistics("eu")["entries"] as? Int == 84)
    }

    @Test("a second signal kills the command, and its entries stay queued") func signalledTwice() throws {
        let receiver = try CommandReceiver(1...100)
        let errorOutput = Pipe()
        let process = try receiver.start(
            "sleep 1000 & echo $! > child; touch begun; wait",
            [],
            errorOutput: errorOutput
        )
        // Signals at the same moment count as one, so send them until the process ends.
        while process.isRunning {
            kill(process.processIdentifier, SIGINT)
            usleep(10_000)
        }
        #expect(process.terminationReason == .exit)
        #expect(process.terminationStatus == 1)
        let child = try #require(Int32(try receiver.text("child").dropLast()))
        #expect(!CommandReceiver.isAlive(child))
        #expect(try receiver.store.statistics("eu")["entries"] as? Int == 100)
    }

    @Test("replay waits for new writes until a signal ends it") func follows() throws {
        let receiver = try CommandReceiver(1...3)
        let process = try receiver.start("cat >> received; touch begun", [])
        while try receiver.store.statistics("eu")["entries"] as? Int != 0 { usleep(1000) }
        #expect(process.isRunning)
        kill(process.processIdentifier, SIGTERM)
        process.waitUntilExit()
        #expect(process.terminationStatus == 0)
        #expect(try receiver.sequences() == [1, 2, 3])
    }

    @Test("a halted replay exits with an error and the reason") func halted() throws {
        let options = ["--once"]
        let receiver = try CommandReceiver(1...20)
        try receiver.store.run("region replay", "eu", "--attempts-max", "2", "--exhausted", "halt")
        let script = #"grep -q '"sequence":7,' && { echo 'seven is bad' >&2; exit 1; }; exit 0"#
        let arguments = ["replay", receiver.store.path, "--region", "eu", "--exec", script, "--format", "json"]
        let outcome = try Tool.run(arguments + options)
        #expect(outcome.status == 1)
        let last = try #require(outcome.errorOutput.split(separator: "\n").last)
        let error = try #require(try object(String(last))?["error"] as? [String: Any])
        #expect(error["code"] as? String == "paused")
        #expect((error["message"] as? String)?.contains("position 7 was refused 2 times: the command ended") == true)
        #expect(!outcome.errorOutput.contains("seven is bad"))
        #expect(try receiver.store.statistics("eu")["headPosition"] as? Int == 7)
        #expect(try Tool.run(arguments + options).status == 1)
        try receiver.store.run("region resume", "eu")
        #expect(try receiver.run("cat > received", "--once").status == 0)
        #expect(try receiver.run("false", "--once").status == 0, "nothing is left to be refused")
    }

    @Test("replay refuses an invalid command line") func usage() throws {
        let store = try ToolStore()
        let eu = ["replay", store.path, "--region", "eu", "--once"]
        for (arguments, status) in [
            (eu, 64), (eu + ["--exec", " "], 64), (eu + ["--exec", "true", "--values", "len-hash"], 64),
            (eu + ["--exec", "true", "--values", "none"], 64), (eu + ["--exec", "true"], 0),
            (["replay", store.path, "--region", "mars", "--exec", "true"], 64),
            (["replay", store.path + "-nope", "--region", "eu", "--exec", "true"], 66),
        ] as [([String], Int32)] {
            let outcome = try Tool.run(arguments)
            #expect(outcome.status == status, "\(arguments): \(outcome.errorOutput)")
        }
    }
}
