import Foundation
import HoldfastTesting
import TestSupport
import Testing

@Suite("The first help screen", .throttled) struct FirstScreenTests {
    @Test("the example that 'holdfast' prints runs as typed, line after line, in an empty folder") func example() throws
    {
        let screen = try Tool.run([])
        #expect(screen.status == 0)
        let example = screen.lines.drop { !$0.hasPrefix("  holdfast init ") }.prefix { $0.hasPrefix("  ") }
        #expect(example.count == 4)
        let directory = try TemporaryDirectory()
        let tools = URL(fileURLWithPath: Tool.path()).deletingLastPathComponent().path
        var last = ""
        for line in example {
            let outcome = try Tool.run(
                ["-C", directory.path, "PATH=\(tools):/usr/bin:/bin", "sh", "-c", line],
                program: "/usr/bin/env"
            )
            #expect(outcome.status == 0 && outcome.errorOutput.isEmpty, "\(line): \(outcome.errorOutput)")
            last = outcome.output
        }
        // The last line lists the queues, one of which has the write.
        #expect(last.contains(#""region":"eu","entries":1,"#), "\(last)")
    }
}
