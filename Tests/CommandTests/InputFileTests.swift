import Foundation
import HoldfastTesting
import TestSupport
import Testing

@Suite("Input files of the tool", .throttled) struct InputFileTests {
    private let store: ToolStore

    init() throws { store = try ToolStore() }

    private func file(_ name: String, _ bytes: Data) throws -> String {
        let path = store.directory.appending(name)
        try bytes.write(to: URL(fileURLWithPath: path))
        return path
    }

    private func entries() throws -> Int? { try store.statistics("eu")["entries"] as? Int }

    @Test("append accepts UTF-16, and UTF-8 with a byte order mark") func encodings() throws {
        let lines = ToolStore.lines(1...3)
        let marked = try file("marked", Data("\u{FEFF}\(lines)".utf8))
        let wide = try file("wide", try #require("\u{FEFF}\(lines)".data(using: .utf16LittleEndian)))
        #expect(try store.run("append", "--region", "eu", marked).status == 0)
        #expect(try entries() == 3)
        // Equal writes are duplicates; different writes with these identities would be refused.
        let again = try store.run("append", "--region", "eu", "--format", "jsonl", wide)
        #expect(try object(again.lines.first ?? "")?["duplicates"] as? Int == 3, "\(again.errorOutput)")
    }

    @Test(
        "append says why a file of another kind is refused, and queues nothing from it",
        arguments: [
            ([0x1F, 0x8B, 8, 0, 0], "Unpack it"), (Array("{}".utf16.flatMap { [UInt8($0), 0] }), "UTF-8"),
            (Array("<html>".utf8), "HTML"), (Array("origin,incarnation,sequence,key,value".utf8), "not a JSON object"),
            (Array("{'origin': 'us'}".utf8), "name in quotes"),
            (Array(#"{"origin":"us","incarnation":1,"sequence":1,"key":"Zo"#.utf8) + [0xEB, 0x22, 0x7D], "not UTF-8"),
            ([0xC0, 0x7F, 0x96, 0x99], "not UTF-8"),
        ] as [([UInt8], String)]
    )
    func otherKinds(bytes: [UInt8], name: String) throws {
        let refused = try store.run("append", "--region", "eu", try file("input", Data(bytes)))
        #expect(refused.status == 65 && refused.errorOutput.contains(name), "\(refused.errorOutput)")
        #expect(try entries() == 0)
    }

    @Test("append names each skipped line, and saves it byte for byte") func rejected() throws {
        let broken = [#"{"origin":"us","#, "no JSON", #"{"origin":"us","incarnation":0,"sequence":3,"key":"k\t3"}"#]
        let input = ToolStore.lines(1...1) + broken.map { $0 + "\n" }.joined() + ToolStore.lines(4...4)
        let saved = store.directory.appending("rejected")
        let outcome = try store.run("append", "--region", "eu", "--skip-malformed", "--rejected", saved, input: input)
        #expect(outcome.status == 0)
        for line in 2...4 {
            #expect(outcome.errorOutput.contains("Line \(line) is skipped: "), "\(outcome.errorOutput)")
        }
        #expect(try String(contentsOfFile: saved, encoding: .utf8) == broken.map { $0 + "\n" }.joined())
        #expect(try entries() == 2)
        // append does not add to an existing file, and queues nothing in that case.
        let again = try store.run(
            "append",
            "--region",
            "eu",
            "--skip-malformed",
            "--rejected",
            saved,
            input: ToolStore.lines(5...5)
        )
        #expect(again.status == 73 && again.errorOutput.contains("already"), "\(again.errorOutput)")
        #expect(try entries() == 2)
        #expect(try store.run("append", "--region", "eu", "--rejected", saved + "2", input: input).status == 64)
    }

    @Test("append reports thousands of skipped lines in a few lines") func manySkipped() throws {
        let input = String(repeating: "no JSON\n", count: 5000) + ToolStore.lines(1...1)
        let outcome = try store.run("append", "--region", "eu", "--skip-malformed", input: input)
        #expect(outcome.errorOutput.contains("Line 1 is skipped: "))
        #expect(
            outcome.errorOutput.contains("Lines 2 to 5000 "),
            "\(outcome.errorOutput.prefix(500))"
        )
        #expect(outcome.errorOutput.split(separator: "\n").count == 3)
    }

    @Test("append does not skip a malformed object if other objects follow it on the same line") func hidden() throws {
        let objects = ToolStore.lines(1...3).split(separator: "\n")
        let input = "[\(objects[0]),\(objects[1].replacing("k2", with: "k\"2")),\(objects[2])]"
        let outcome = try store.run("append", "--region", "eu", "--skip-malformed", input: input)
        #expect(outcome.status == 65 && outcome.errorOutput.contains("Line 1, object 2: "), "\(outcome.errorOutput)")
        #expect(outcome.errorOutput.contains("More objects may follow on the same line"), "\(outcome.errorOutput)")
    }

    @Test("append says where to resume an input that has one line") func resumeInLine() throws {
        let input = "[" + String(repeating: #"{"key":"k","value":"v"},"#, count: 4) + #"{"key":"k"}]"#
        let outcome = try store.run("append", "--region", "eu", "--batch", "3", input: input)
        #expect(outcome.errorOutput.contains("from line 1, object 4 "), "\(outcome.errorOutput)")
    }

    @Test("append decodes UTF-16 whose characters straddle its pieces", arguments: [false, true])
    func widePieces(isBigEndian: Bool) throws {
        let value = String(repeating: "😀😀a", count: 80_000)
        let text = #"\#u{FEFF}{"key":"k","value":"\#(value)"}"#
        let bytes = try #require(text.data(using: isBigEndian ? .utf16BigEndian : .utf16LittleEndian))
        #expect(try store.run("append", "--region", "eu", try file("wide", bytes)).status == 0)
        #expect(try store.run("records", "--values", "utf8").output.contains(value))
        #expect(try store.run("append", "--region", "eu", try file("cut", bytes.dropLast())).status == 65)
    }

    @Test("an invalid character late in UTF-16 is one malformed line") func lateInvalidCharacter() throws {
        let line = Array((#"{"key":"k","value":"v"}"# + "\n").utf16)
        let units = [0xFEFF] + Array(repeating: line, count: 6000).joined() + line.map { $0 == 0x76 ? 0xD800 : $0 }
        let path = try file("wide", Data((units + line).flatMap { [UInt8($0 & 0xFF), UInt8($0 >> 8)] }))
        let outcome = try store.run("append", "--region", "eu", "--skip-malformed", path)
        #expect(outcome.errorOutput.contains("Line 6001 is skipped"), "\(outcome.errorOutput)")
        #expect(try entries() == 6001)
    }

    @Test("append reports an array that is truncated") func cutOff() throws {
        let input = "[" + ToolStore.lines(1...2).replacing("}\n", with: "},\n")
        let outcome = try store.run("append", "--region", "eu", input: input)
        #expect(outcome.status == 65 && outcome.errorOutput.contains("is not closed"), "\(outcome.errorOutput)")
    }

    @Test("append warns once of times in seconds, and names the line") func seconds() throws {
        let lines = ToolStore.lines(1...3).replacing("}", with: #","timestampMs":1797739200}"#)
        let outcome = try store.run("append", "--region", "eu", input: "\n" + lines)
        #expect(outcome.status == 0 && outcome.errorOutput.contains("Line 2: \"timestampMs\" seems to be in seconds"))
        #expect(outcome.errorOutput.split(separator: "\n").count == 1, "\(outcome.errorOutput)")
        let right = try store.run(
            "append",
            "--region",
            "eu",
            input: ToolStore.lines(4...5).replacing("}", with: #","timestampMs":1797739200000}"#)
        )
        #expect(right.status == 0 && right.errorOutput.isEmpty, "\(right.errorOutput)")
    }

    @Test("append acknowledges each line of a pipe, also an object that spans several lines") func pipe() throws {
        let process = Tool.process(["append", store.path, "--region", "eu", "--print-acks", "--batch", "1"])
        let (input, output) = (Pipe(), Pipe())
        process.standardInput = input
        process.standardOutput = output
        try process.run()
        for sequence in 1...4 {
            let line = ToolStore.lines(sequence...sequence)
            let text = sequence > 2 ? line.replacing(",", with: ",\n  ").replacing("{", with: "{\n  ") : line
            input.fileHandleForWriting.write(Data(text.utf8))
            // The next one is written only after this answer.
            let answer = String(decoding: output.fileHandleForReading.availableData, as: UTF8.self)
            #expect(answer.contains(#""first":\#(sequence),"through":\#(sequence)"#), "\(answer)")
        }
        try input.fileHandleForWriting.close()
        #expect(process.terminationStatus == 0)
    }

    @Test("append can read the entries that other subcommands print, in each JSON format") func printed() throws {
        try store.run("append", "--region", "eu", input: ToolStore.lines(1...3))
        for format in ["json", "jsonl"] {
            for subcommand in ["records", "get --region eu --position 1", "dump --entries-only"]
            where format == "jsonl" || !subcommand.hasPrefix("dump") {
                let words = subcommand.split(separator: " ").map(String.init)
                let values = words[0] == "dump" ? [] : ["--values", "base64", "--format", format]
                let printed = try Tool.run([words[0], store.path] + words.dropFirst() + values)
                try #require(printed.status == 0, "\(subcommand): \(printed.errorOutput)")
                let again = try store.run("append", "--region", "eu", "--format", "jsonl", input: printed.output)
                #expect(again.status == 0, "\(subcommand): \(again.errorOutput)")
                #expect(try object(again.lines.first ?? "")?["accepted"] as? Int == 0, "\(subcommand)")
            }
        }
    }

    @Test("load accepts a dump in other encodings, line ends and spacing, but only with the right digest")
    func dump() throws {
        try store.run("append", "--region", "eu", input: ToolStore.lines(1...5))
        let dump = try store.run("dump").output
        let spread = dump.split(separator: "\n").map { line in
            line.replacing(",\"", with: ",\n    \"").replacing("{\"", with: "{\n    \"")
        }
        let forms: [(String, Data)] = [
            ("CR LF", Data(dump.replacing("\n", with: "\r\n").utf8)),
            ("UTF-16", try #require("\u{FEFF}\(dump)".data(using: .utf16LittleEndian))),
            ("array", Data(("[" + dump.split(separator: "\n").joined(separator: ",\n") + "]").utf8)),
            ("spread", Data(spread.joined(separator: "\n").utf8)),
        ]
        for (name, bytes) in forms {
            let new = store.directory.appending("new-\(name)")
            let loaded = try Tool.run(["load", new, try file("dump-\(name)", bytes)])
            #expect(loaded.status == 0, "\(name): \(loaded.errorOutput)")
            #expect(try Tool.run(["diff", store.path, new]).status == 0, "\(name)")
        }
        let edited = Data(spread.joined(separator: "\n").replacing(#""key":"k2""#, with: #""key":"k3""#).utf8)
        let refused = try Tool.run(["load", store.directory.appending("edited"), try file("edited-dump", edited)])
        #expect(refused.status == 65, "\(refused.errorOutput)")
    }
}
