import Foundation
import Glibc
import HoldfastTesting
import TestSupport
import Testing

@Suite("The findings of doctor", .throttled) struct DoctorTests {
    private struct Finding {
        var verdict: String
        var message: String
        var action: String
    }

    /// The findings of one check.
    private func findings(_ store: ToolStore, _ check: String) throws -> [Finding] {
        try store.run("doctor", "--format", "jsonl").lines.compactMap { try object($0) }
            .filter { $0["check"] as? String == check }
            .map { row in
                Finding(
                    verdict: try #require(row["verdict"] as? String),
                    message: try #require(row["message"] as? String),
                    action: row["action"] as? String ?? ""
                )
            }
    }

    // MARK: Delivery

    @Test("doctor warns of a queue that no process sends") func closed() throws {
        let store = try ToolStore()
        #expect(try findings(store, "region eu").map(\.verdict) == ["ok"])
        try store.run("append", "--region", "eu", input: ToolStore.lines(1...3))
        let found = try #require(try findings(store, "region eu").first)
        #expect(found.verdict == "warn")
        #expect(found.message == "3 entries wait, and no process has the store open to send them.")
        #expect(try findings(store, "region ap").map(\.verdict) == ["ok"])
    }

    @Test("doctor warns of a queue that the process with the store does not send") func unsent() throws {
        let directory = try TemporaryDirectory()
        let service = try Service(directory.appending("store"))
        let store = ToolStore(directory.appending("store"), in: directory)
        let found = try findings(store, "region eu")
        let text = "and none has left the queue within a second"
        #expect(found.contains { $0.verdict == "warn" && $0.message.contains(text) }, "\(found)")
        #expect(try service.close())
    }

    @Test("doctor reports a region that refuses its first write, with the number of attempts") func refusing() throws {
        let receiver = try CommandReceiver(1...5)
        try receiver.store.run("region replay", "eu", "--attempts-max", "3", "--exhausted", "halt")
        #expect(try receiver.run("echo 'schema 7 is unknown' >&2; exit 1", "--once").status == 1)
        // A paused replay says why. After a resume, the count of the refused write is left.
        #expect(try #require(try findings(receiver.store, "region eu").first).message.contains("is paused"))
        try receiver.store.run("region resume", "eu")
        let found = try #require(try findings(receiver.store, "region eu").first)
        #expect(found.message.hasPrefix("The region has rejected the batch at position 1 3 times, and 5 entries wait."))
        #expect(found.message.contains("The last error: schema 7 is unknown"))
        #expect(found.action.contains("holdfast region replay \(receiver.store.path) --region eu --attempts-max 5"))
    }

    // MARK: Advice

    @Test("each command that doctor advises succeeds in a closed store") func commands() throws {
        let store = try ToolStore("--limit-entries", "5", "--overflow", "dropOldest")
        try store.run("append", "--region", "eu", "--batch", "5", input: ToolStore.lines(1...10))
        try store.run("append", "--region", "us", input: ToolStore.lines(1...3))
        try store.run("region pause", "eu")
        try store.run("region fail", "us")
        var commands: Set<String> = []
        // Each round follows all advice; a region that has failed needs more than one.
        for _ in 0..<3 {
            for region in ["us", "eu", "ap"] {
                for found in try findings(store, "region \(region)") {
                    for match in found.action.matches(of: /(?:Run: |\()holdfast ([^)]+)/) {
                        let command = String(match.1)
                        let outcome = try Tool.run(command.split(separator: " ").map(String.init))
                        #expect(outcome.status == 0, "\(command): \(outcome.errorOutput)")
                        commands.insert(command.replacing(" \(store.path)", with: ""))
                    }
                }
            }
        }
        let wanted: Set = [
            "region resume --region eu", "region clear-resync --region eu", "region heartbeat --region us",
            "region readmit --region us --maximum-pending 1000", "lost --region eu",
        ]
        #expect(commands.isSuperset(of: wanted), "\(commands)")
        #expect(try store.run("region status", "us").output.contains(#""role":"secondary","state":"healthy""#))
    }

    @Test("beside a service, the advice is the plain command; without its socket, a command that waits for its end")
    func inUse() throws {
        let directory = try TemporaryDirectory()
        let service = try Service(directory.appending("store"))
        let store = ToolStore(directory.appending("store"), in: directory)
        #expect(
            try findings(store, "region sa").first?.action == "Run: holdfast region resume \(store.path) --region sa"
        )
        // The service would create a deleted socket again.
        try Data().write(to: URL(fileURLWithPath: store.path + "/control.sock"), options: .atomic)
        let refused = try store.run("region resume", "sa", "--wait", "0s", "--format", "json")
        let error = try #require(try object(refused.errorOutput)?["error"] as? [String: Any])
        #expect(refused.status == 75)
        #expect((error["message"] as? String)?.contains("control.sock") == true)
        let next = try #require(error["next"] as? String)
        #expect(next == "holdfast region resume \(store.path) sa --format json --wait 1h")
        // The advice of doctor is the same, and does not lead back to the refusal.
        let paused = try #require(try findings(store, "region sa").first)
        #expect(paused.action.hasSuffix("holdfast region resume \(store.path) --region sa --wait 1h"), "\(paused)")
        let waiting = Tool.process(next.split(separator: " ").dropFirst().map(String.init))
        (waiting.standardOutput, waiting.standardError) = (Pipe(), Pipe())
        try waiting.run()
        #expect(try service.close())
        waiting.waitUntilExit()
        #expect(waiting.terminationStatus == 0)
        #expect(try store.statistics("sa")["paused"] as? Bool == false)
    }

    // MARK: Access

    @Test(
        "after doctor's advice, a service still has access through its group",
        .enabled(if: getuid() == 0, "Only root can run programs as somebody else.")
    )
    func group() throws {
        let store = try ToolStore()
        let tool = store.directory.appending("tool")
        try FileManager.default.copyItem(atPath: Tool.path(), toPath: tool)
        try #require(unsafe chmod(store.directory.path, 0o755) == 0)
        let names = try FileManager.default.contentsOfDirectory(atPath: store.path)
        for path in [store.path] + names.map({ "\(store.path)/\($0)" }) {
            try #require(unsafe chown(path, 1_000_620_000, 0) == 0)
            try #require(unsafe chmod(path, path == store.path ? 0o2775 : 0o664) == 0)
        }
        func asService(_ subcommand: String..., input: String? = nil) throws -> Tool.Outcome {
            let user = ["--reuid", "1000730000", "--regid", "0", "--clear-groups", tool]
            return try Tool.run(user + subcommand, input: input, program: "/usr/bin/setpriv")
        }
        #expect(try asService("append", store.path, "--region", "eu", input: ToolStore.lines(1...1)).status == 0)
        let found = try #require(try findings(store, "permissions").first)
        #expect(found.verdict == "warn")
        let condition = "If the service runs as user 1000620000 or in group 0, run: "
        #expect(found.action.hasPrefix(condition), "\(found)")
        let change = try Tool.run(["-c", String(found.action.dropFirst(condition.count))], program: "/bin/sh")
        #expect(change.status == 0)
        #expect(try findings(store, "permissions").map(\.verdict) == ["ok"])
        #expect(try asService("append", store.path, "--region", "eu", input: ToolStore.lines(2...2)).status == 0)
        // A file that root created is given to the service, not only to the owner of the others.
        try #require(unsafe chown(store.path + "/LOCK", 0, 0) == 0 && chmod(store.path + "/LOCK", 0o600) == 0)
        let owner = try #require(try findings(store, "owner").first)
        let command = try #require(owner.action.components(separatedBy: "run: ").last, "\(owner)")
        #expect(try Tool.run(["-c", command], program: "/bin/sh").status == 0)
        #expect(try asService("append", store.path, "--region", "eu", input: ToolStore.lines(3...3)).status == 0)
    }
}
