import Foundation
import Glibc
import HoldfastStoreTools
import HoldfastTesting
import TestSupport
import Testing

@Suite("SIGKILL of the service or of the tool during commands", .throttled) struct SocketKillTests {
    private static let rounds = Rounds.requested ?? Rounds.count(4, large: 8)
    private static let lines = 60

    /// The keys of a queue, in order.
    private func keys(_ store: ToolStore) throws -> [String] {
        try Self.keys(try store.run("records", "--region", "eu", "--format", "jsonl").output)
    }

    private static func keys(_ output: String) throws -> [String] {
        // The last line of a killed tool can be incomplete.
        try output.split(separator: "\n", omittingEmptySubsequences: false).dropLast().compactMap {
            try object(String($0))?["key"] as? String
        }
    }

    /// Runs the tool, and kills it or the service once it has printed some lines.
    private func run(_ words: [String], input: String, _ store: ToolStore, after lines: Int, killsService: Bool) throws
        -> (output: String, errorOutput: String, status: Int32?)
    {
        let service = try Service(opening: store.path)
        let file = store.directory.appending("input")
        try Data(input.utf8).write(to: URL(fileURLWithPath: file))
        let (tool, output, errorOutput) = (Tool.process(words + ["--wait", "0s"]), Pipe(), Pipe())
        (tool.standardInput, tool.standardOutput, tool.standardError) = (
            FileHandle(forReadingAtPath: file), output, errorOutput
        )
        try tool.run()
        var printed = Data()
        while printed.count(where: { $0 == 10 }) < lines, case let more = output.fileHandleForReading.availableData,
            !more.isEmpty
        {
            printed += more
        }
        if killsService { service.kill() } else { kill(tool.processIdentifier, SIGKILL) }
        printed += try output.fileHandleForReading.readToEnd() ?? Data()
        let said = String(decoding: try errorOutput.fileHandleForReading.readToEnd() ?? Data(), as: UTF8.self)
        if !killsService { #expect(try service.close()) }
        return (
            String(decoding: printed, as: UTF8.self), said,
            tool.terminationReason == .exit ? tool.terminationStatus : nil
        )
    }

    @Test("nothing that was acknowledged is lost or queued twice, and a lost answer is called unknown") func kills()
        throws
    {
        var random = SplitMix64(seed: Rounds.seed(40))
        var unknown = 0
        let store = try ToolStore()
        for round in 0..<Self.rounds {
            let (isNumbered, killsService) = (round % 2 == 0, round % 4 < 2)
            let all = (1...Self.lines).map { "\(round)-\($0)" }
            let input = all.enumerated().map { index, key in
                let identity =
                    isNumbered ? #""origin":"us","incarnation":1,"sequence":\#(round * Self.lines + index + 1),"# : ""
                return #"{\#(identity)"key":"\#(key)","value":"v"}"# + "\n"
            }.joined()
            let words = ["append", store.path, "--region", "eu", "--batch", "1", "--print-acks"]
            let append = try run(
                words,
                input: input,
                store,
                after: .random(in: 1..<40, using: &random),
                killsService: killsService
            )
            let (acknowledged, queued) = (append.output.count { $0 == "\n" }, try keys(store))
            let comment: Comment = "round \(round): \(append)"
            #expect(queued == Array(all.prefix(queued.count)) && (0...1).contains(queued.count - acknowledged), comment)
            switch append.status {
            case nil: break
            case 74:
                unknown += 1
                #expect(
                    append.errorOutput.contains("outcome is unknown")
                        && append.errorOutput.contains("is safe") == isNumbered,
                    comment
                )
            default: #expect(queued.count == acknowledged && (append.status == 0) == (queued == all), comment)
            }
            if isNumbered {
                try store.run("append", "--region", "eu", input: input)
                #expect(try keys(store) == all, comment)
            }
            // A drain removes only entries that it has printed.
            let before = try keys(store)
            let drain = try run(
                ["drain", store.path, "--region", "eu"],
                input: "",
                store,
                after: 1,
                killsService: killsService
            )
            let (printed, left) = (try Self.keys(drain.output), try keys(store))
            #expect(left == before || left.isEmpty && printed == before, "round \(round): \(drain)")
            try store.run("drain", "--region", "eu")
        }
        #expect(try StoreCheck.run(store.path, level: .full).isClean)
        print("\(Self.rounds) rounds with two kills each; the outcome of \(unknown) appends was unknown")
    }
}
