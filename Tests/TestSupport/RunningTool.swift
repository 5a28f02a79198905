import Foundation
import Glibc
import HoldfastPlatform
import HoldfastTesting

/// The tool in a process that reads from a pipe, and whose output can be read while it runs.
package final class RunningTool {
    private let process: Program
    private let input = Pipe()
    private let files: TemporaryDirectory

    package init(_ arguments: [String], environment: [String: String] = [:]) throws {
        files = try TemporaryDirectory()
        process = Tool.process(arguments, environment: environment)
        func file(_ path: String) throws -> FileHandle {
            try Data().write(to: URL(fileURLWithPath: path))
            return try FileHandle(forWritingTo: URL(fileURLWithPath: path))
        }
        process.standardInput = input
        process.standardOutput = try file(files.appending("output"))
        process.standardError = try file(files.appending("errors"))
        try process.run()
    }

    /// The standard output so far.
    package var output: String { text("output") }
    /// The standard error so far.
    package var errors: String { text("errors") }

    private func text(_ name: String) -> String {
        String(decoding: FileManager.default.contents(atPath: files.appending(name)) ?? Data(), as: UTF8.self)
    }

    package func write(_ text: String) throws { try input.fileHandleForWriting.write(contentsOf: Data(text.utf8)) }

    /// Returns when the process has read everything that was written to it.
    package func waitUntilRead() async throws {
        let pipe = File(adopting: fcntl(input.fileHandleForWriting.fileDescriptor, F_DUPFD_CLOEXEC, 3), path: "input")
        _ = try await beside { pipe.isReadToTheEnd(lingering: 0) }
    }

    /// Sends a signal, or closes the input; returns the exit code as a shell reports it.
    package func end(by signal: Int32? = nil) async throws -> Int32 {
        if let signal { kill(process.processIdentifier, signal) } else { try input.fileHandleForWriting.close() }
        try await poll(until: { !process.isRunning })
        return process.terminationStatus + (process.terminationReason == .exit ? 0 : 128)
    }
}

/// Waits for a condition that another process brings about, without keeping a processor busy.
package func poll(file: String = #fileID, line: Int = #line, until isSo: () async throws -> Bool) async throws {
    try await until(file: file, line: line, isSo) { try await Task.sleep(for: .milliseconds(10)) }
}
