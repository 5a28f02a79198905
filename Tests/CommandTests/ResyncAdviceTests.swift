import Foundation
import TestSupport
import Testing

@Suite("The advice for a resync", .throttled) struct ResyncAdviceTests {
    /// The commands of `region` that a text names in parentheses, each as its words.
    private func commands(in text: String) -> [[String]] {
        text.replacing(/\s+/, with: " ").matches(of: /\(holdfast (region [^)]+)\)/).map {
            $0.1.components(separatedBy: " ")
        }
    }

    private func doctor(_ store: ToolStore) throws -> [String] {
        try store.run("doctor", "--format", "jsonl").lines.compactMap { try object($0) }
            .filter { $0["check"] as? String == "region eu" }.compactMap { $0["action"] as? String }
    }

    @Test("a region that is resynchronised as doctor says has every write, although writes arrive after each step")
    func followed() throws {
        let receiver = try CommandReceiver(1...1)
        var written = 1
        func write() throws {
            written += 1
            try receiver.store.run("append", "--region", "eu", input: ToolStore.lines(written...written))
            _ = try receiver.run("cat >> received", "--once")
        }
        try receiver.store.run("drain", "--region", "eu")
        try receiver.store.run("region mark-resync", "eu")
        let steps = commands(in: try #require(try doctor(receiver.store).first))
        try #require(steps.map { $0[1] } == ["pause", "clear-resync", "resume"])
        try write()
        #expect(try Tool.run(steps[0]).status == 0)
        try write()
        let copy = ToolStore.lines(1...written)
        try write()
        // Nothing may tell the operator to resume now.
        #expect(try doctor(receiver.store).filter { !$0.contains("five steps") }.allSatisfy { $0.contains("keep it") })
        #expect(try receiver.run("cat >> received", "--once").errorOutput.contains("keep it"))
        try Data(copy.utf8).write(to: URL(fileURLWithPath: receiver.path + "/received"))
        for step in steps.dropFirst() {
            #expect(try Tool.run(step).status == 0)
            try write()
        }
        #expect(withoutRepetitions(try receiver.sequences()) == Array(1...written))
        #expect(try receiver.store.statistics("eu")["needsResync"] as? Bool == false)
    }

    @Test("lost, the errors and the help give the same steps") func sameSteps() throws {
        let store = try ToolStore("--limit-entries", "5", "--overflow", "dropOldest")
        try store.run("append", "--region", "eu", "--batch", "5", input: ToolStore.lines(1...10))
        let texts =
            try [
                store.run("lost", "--format", "table").output, store.run("region switchover", "eu").errorOutput,
            ] + ["add", "mark-resync", "clear-resync"].map { try Tool.run(["help", "region", $0]).output }
        for text in texts {
            let isComplete = commands(in: text).map { $0[1] } == ["pause", "clear-resync", "resume"]
            #expect(isComplete || text.contains("help region clear-resync"), "\(text)")
            #expect(!text.contains("\n  holdfast region clear-resync \(store.path)"), "\(text)")
        }
    }
}
