package import Foundation
import Glibc
import HoldfastTesting

/// A store with a queue, and a shell command that receives its entries.
package struct CommandReceiver {
    package let store: ToolStore
    /// The working directory of the command.
    package let path: String

    package init(_ lines: ClosedRange<Int> = 1...100, region: String = "eu") throws {
        store = try ToolStore()
        path = store.directory.appending("receiver")
        try FileManager.default.createDirectory(atPath: path, withIntermediateDirectories: true)
        try store.run("append", "--region", region, input: ToolStore.lines(lines))
        // Retry soon, so that tests need not wait.
        try store.run("region replay", region, "--backoff-base", "1ms", "--backoff-max", "5ms")
    }

    /// A replay that has not started; `script` is its command.
    package func process(_ script: String, _ options: [String] = ["--once"], region: String = "eu") -> Program {
        let arguments = ["replay", store.path, "--region", region, "--exec", script] + options
        let process = Tool.process(arguments, environment: ["HOLDFAST": Tool.path()])
        process.currentDirectoryURL = URL(fileURLWithPath: path)
        process.standardInput = FileHandle.nullDevice
        return process
    }

    /// Starts a replay, and returns when its command has created the file `begun`, or the replay has ended.
    ///
    /// `talk`: Receives its standard error.
    package func start(
        _ script: String,
        _ options: [String] = ["--once"],
        region: String = "eu",
        errorOutput: Pipe? = nil
    ) throws -> Program {
        let process = process(script, options, region: region)
        process.standardError = errorOutput ?? FileHandle.nullDevice
        try process.run()
        wait(for: "begun", process)
        return process
    }

    package func run(_ script: String, _ options: String..., region: String = "eu") throws -> Tool.Outcome {
        try Tool.run(
            ["replay", store.path, "--region", region, "--exec", "cd '\(path)'; \(script)"] + options,
            environment: ["HOLDFAST": Tool.path()]
        )
    }

    package func text(_ name: String) throws -> String {
        try String(contentsOfFile: "\(path)/\(name)", encoding: .utf8)
    }

    /// The sequences in the order in which the command wrote them down.
    package func sequences(_ name: String = "received") throws -> [Int] {
        try text(name).split(separator: "\n").map { line in
            guard let sequence = try object(String(line))?["sequence"] as? Int else { throw Unexpected("\(line)") }
            return sequence
        }
    }

    package func has(_ name: String) -> Bool { FileManager.default.fileExists(atPath: "\(path)/\(name)") }

    /// Creates an empty file for which the command waits.
    package func make(_ name: String) throws { try Data().write(to: URL(fileURLWithPath: "\(path)/\(name)")) }

    /// Returns when the command has created the file, or the process has ended.
    package func wait(for name: String, _ process: Program) {
        while !has(name), process.isRunning { usleep(1000) }
    }

    /// Whether a process is running.
    package static func isAlive(_ process: Int32) -> Bool {
        // A zombie process still has an entry in /proc.
        guard let status = try? String(contentsOfFile: "/proc/\(process)/stat", encoding: .utf8) else { return false }
        return !status.contains(") Z ")
    }
}

/// Received sequences without repetitions, in the order in which each came first.
package func withoutRepetitions(_ sequences: [Int]) -> [Int] {
    var seen: Set<Int> = []
    return sequences.filter { seen.insert($0).inserted }
}
