import Foundation
import TestSupport
import Testing

@Suite("The files of the tests", .throttled) struct SuiteNameTests {
    @Test("each name of a suite exists once, and each suite has a file with its name") func names() throws {
        let files = try FileManager.default.subpathsOfDirectory(atPath: Tool.source("Tests").path)
        var places: [String: [String]] = [:]
        for file in files.filter({ $0.hasSuffix(".swift") }).sorted() {
            let text = try String(contentsOf: Tool.source("Tests/\(file)"), encoding: .utf8)
            // The attribute can have arguments on several lines, and the type follows it.
            for suite in text.matches(of: /(?m)^@Suite\b(?s:.*?)\bstruct (\w+)/) {
                places[String(suite.output.1), default: []].append(file)
            }
        }
        #expect(places.count > 200)
        for (name, files) in places {
            #expect(files.count == 1, "Tools/test \(name) would run only one of them: \(files)")
            for file in files {
                #expect(file.hasSuffix("/\(name).swift"), "move \(name) from \(file) to a file of its own")
            }
        }
    }

    @Test("each suite limits its concurrency, except those of the failover machine, which do no I/O")
    func limits() throws {
        let files = try FileManager.default.subpathsOfDirectory(atPath: Tool.source("Tests").path)
        for file in files where file.hasSuffix("Tests.swift") && !file.hasPrefix("RegionFailoverTests/") {
            let text = try String(contentsOf: Tool.source("Tests/\(file)"), encoding: .utf8)
            let isLimited = [".throttled", ".withServers", ".exclusive"].contains { text.contains($0) }
            #expect(isLimited, "add the trait .throttled to the suite in \(file)")
        }
    }
}
