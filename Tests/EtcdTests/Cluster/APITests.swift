#if Etcd
import Foundation
import TestSupport
import Testing

/// Runs the black-box tests in `Tests/API` on the programs of this build.
@Suite(
    "The node and the tool as processes",
    .withServers,
    .timeout(minutes: 20),
    .integration(needs: "etcd, Python and the other programs that Tools/test installs")
)
struct APITests {
    private static func modules() throws -> [String] {
        if let module = ProcessInfo.processInfo.environment["HOLDFAST_API_MODULE"] { return [module] }
        return try FileManager.default.contentsOfDirectory(atPath: Tool.source("Tests/API").path).sorted()
            .compactMap { $0.wholeMatch(of: /(test_\w+)\.py/).map { String($0.1) } }
    }

    @Test("the tests in Python pass", arguments: try modules())
    func python(module: String) async throws {
        let outcome = try await Tool.runBeside(
            [Tool.python, "-B", "-m", "unittest", "--verbose", module],
            program: "/usr/bin/env",
            environment: ["HOLDFAST_PROGRAMS": Tool.path(""), "PYTHONPATH": Tool.source("Tests/API").path]
        )
        #expect(outcome.status == 0, "\(outcome.errorOutput)")
        for line in outcome.errorOutput.split(separator: "\n") where line.contains(" ... skipped ") { print(line) }
    }
}
#endif
