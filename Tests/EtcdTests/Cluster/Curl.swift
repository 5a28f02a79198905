#if Etcd
import TestSupport

/// Sends requests with `curl`, as people do.
enum Curl {
    /// The status, which is 0 without an answer, and the answer or curl's error.
    typealias Answer = (status: Int, text: String)

    static func ask(_ arguments: [String]) async throws -> Answer {
        // Settings of the machine's user must not change the tests.
        let fixed = ["-q", "-sS", "--max-time", "60", "-w", "\n%{http_code}"]
        let outcome = try await Tool.runBeside(["curl"] + fixed + arguments, program: "/usr/bin/env")
        let lines = outcome.output.split(separator: "\n", omittingEmptySubsequences: false)
        return (lines.last.flatMap { Int($0) } ?? 0, lines.dropLast().joined(separator: "\n") + outcome.errorOutput)
    }
}
#endif
