import Foundation
import HoldfastTesting
import TestSupport
import Testing

@Suite("Dead letters with newer writes of their key", .throttled) struct ReplacedLetterTests {
    /// A queue whose first four writes are dead letters, and whose replay is paused: the region was broken for a moment.
    ///
    /// `keys`: The key of each write. `valueBytes`: The size of each value, which begins with the write's number.
    private func broken(_ keys: [String], valueBytes: Int = 2) throws -> CommandReceiver {
        let receiver = try CommandReceiver(1...1)
        let store = receiver.store
        #expect(try receiver.run("cat > /dev/null", "--once").status == 0)
        let lines = keys.enumerated().map { index, key in
            let value = "\(index + 2) ".padding(toLength: valueBytes, withPad: "x", startingAt: 0)
            return #"{"origin":"us","incarnation":0,"sequence":\#(index + 2),"key":"\#(key)","value":"\#(value)"}"#
                + "\n"
        }
        try store.run("append", "--region", "eu", input: lines.joined())
        try store.run("region replay", "eu", "--attempts-max", "1", "--exhausted", "park")
        #expect(try receiver.run("exit 1", "--once").status == 1)
        #expect(try store.statistics("eu")["dead"] as? Int == 4)
        return receiver
    }

    private func error(_ outcome: Tool.Outcome) throws -> [String: Any] {
        try #require(try object(outcome.errorOutput)?["error"] as? [String: Any], "\(outcome.errorOutput)")
    }

    /// Runs a command that the tool has advised.
    private func follow(_ command: String) throws {
        let words = command.split(separator: " ").map(String.init)
        #expect(words.first == "holdfast")
        let outcome = try Tool.run(Array(words.dropFirst()))
        #expect(outcome.status == 0, "\(command): \(outcome.errorOutput)")
    }

    @Test(
        "the advice after a refused retry leaves the newest value of each key in the region",
        arguments: Rounds.seeds(2, thorough: 5)
    )
    func newest(seed: UInt64) throws {
        var random = SplitMix64(seed: seed)
        // The first write surely has a later one.
        let keys = ["a"] + (0..<8).map { _ in ["a", "b", "c"].randomElement(using: &random) ?? "a" } + ["a"]
        let receiver = try broken(keys)
        let store = receiver.store
        let refused = try store.run("dlq retry", "--region", "eu", "--all", "--format", "json")
        #expect(refused.status == 1)
        let error = try error(refused)
        #expect(error["code"] as? String == "replaced")
        #expect(try store.statistics("eu")["dead"] as? Int == 4, "the refused command has changed the dead letters")
        try follow(try #require(error["next"] as? String))
        #expect(try store.statistics("eu")["dead"] as? Int == 0)
        try store.run("region resume", "eu")
        #expect(try receiver.run("cat >> received", "--once").status == 0)
        var last: [String: Int] = [:]
        for sequence in try receiver.sequences() { last[keys[sequence - 2]] = sequence }
        for key in Set(keys) {
            #expect(last[key] == (keys.lastIndex(of: key) ?? 0) + 2, "seed \(seed), key \(key) of \(keys)")
        }
    }

    @Test("a retry is refused only for a newer write of the same key, and --force overrides it") func force() throws {
        let store = try broken(["a", "b", "a", "c", "d"]).store
        // Positions 2 and 4 have the key a, and nothing of it is queued.
        #expect(try store.run("dlq retry", "--region", "eu", "--position", "2").status == 0)
        #expect(try store.run("dlq retry", "--region", "eu", "--position", "4").status == 0)
        let line = #"{"origin":"us","incarnation":0,"sequence":9,"key":"b","value":"9"}"#
        try store.run("append", "--region", "eu", input: line)
        let refused = try store.run("dlq retry", "--region", "eu", "--all", "--format", "json")
        #expect(try error(refused)["positions"] as? [Int] == [3])
        let forced = try store.run("dlq retry", "--region", "eu", "--all", "--force")
        #expect(forced.output == #"{"region":"eu","retried":2,"dead":0}"# + "\n")
        #expect(try store.run("dlq retry", "--region", "eu", "--all", "--force", "--drop-replaced").status == 64)
    }

    @Test("a newer write is found behind megabytes of others") func long() throws {
        let keys = ["a"] + (0..<60).map { "k\($0)" } + ["a"]
        let store = try broken(keys, valueBytes: 100_000).store
        let dropped = try store.run("dlq retry", "--region", "eu", "--all", "--drop-replaced")
        #expect(dropped.output == #"{"region":"eu","retried":3,"dropped":1,"dead":0}"# + "\n")
    }

    @Test("a retry is refused if later writes have left the queue, since they may have had the same key")
    func delivered() throws {
        let receiver = try broken(["a", "b", "c", "d", "a", "e"])
        let store = receiver.store
        try store.run("region resume", "eu")
        #expect(try receiver.run("cat > /dev/null", "--once").status == 0)
        let retried = try store.run("dlq retry", "--region", "eu", "--all")
        #expect(retried.status == 1)
        #expect(retried.errorOutput.contains("which 'eu' may have received already"), "\(retried.errorOutput)")
        #expect(try store.run("dlq retry", "--region", "eu", "--all", "--force").status == 0)
        // Here, nothing has left the queue.
        let other = try broken(["a", "b", "c", "d", "e"]).store.run("dlq retry", "--region", "eu", "--all")
        #expect(other.errorOutput.isEmpty, "\(other.errorOutput)")
    }
}
