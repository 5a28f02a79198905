import Foundation
import HoldfastPlatform
import HoldfastTesting
import TestSupport
import Testing

/// An example of the documentation.
struct Example: Sendable, CustomTestStringConvertible {
    var name: String
    var file: String
    /// Where it is compiled.
    var source = "Examples.swift"
    var run: @Sendable (String) async throws -> Void

    var testDescription: String { name }

    /// Checks that the documentation shows the code that is compiled.
    func checkText() throws {
        #expect(try block() == body(), "copy the block of \(file) into \(source)")
    }

    /// Runs the example, and checks that it prints what its comments say.
    func checkOutput() async throws {
        let directory = try TemporaryDirectory()
        let printed = Printed()
        try await Printed.$current.withValue(printed) { try await run(directory.path) }
        var lines = printed.lines.withLock { $0 }
        #expect(!lines.isEmpty)
        let promises = try block().filter { $0.contains("print(") }
            .compactMap { $0.components(separatedBy: ")  // ").dropFirst().first }
        for promise in promises {
            let index = try #require(lines.firstIndex(of: promise), "'\(promise)' was not printed, but \(lines)")
            lines.removeFirst(index + 1)
        }
    }

    /// The block in the documentation, line by line.
    func block() throws -> [String] {
        let text = try String(contentsOf: Tool.source(file), encoding: .utf8)
        let blocks = text.components(separatedBy: "```swift\n").dropFirst().compactMap {
            $0.components(separatedBy: "```").first
        }
        .filter { !$0.hasPrefix(".package") }
        let number = try #require(Int(name.drop { !$0.isNumber }))
        let lines = blocks[number - 1].components(separatedBy: "\n").dropLast()
        return Array(lines.drop { $0.hasPrefix("import ") || $0.isEmpty })
    }

    /// The body of the function that was compiled, line by line.
    func body() throws -> [String] {
        let text = try String(contentsOf: Tool.source("Tests/DocsTests/\(source)"), encoding: .utf8)
        let start = try #require(text.range(of: "func \(name)(_ directory: String) async throws {\n"))
        let rest = text[start.upperBound...]
        let end = try #require(rest.range(of: "\n}\n"))
        return rest[..<end.lowerBound].components(separatedBy: "\n").map {
            $0.hasPrefix("    ") ? String($0.dropFirst(4)) : $0
        }
    }
}
