public import Foundation
import Glibc

/// Runs programs of this package as processes of their own.
public enum Tool {
    /// The results of a process.
    public struct Outcome: Sendable {
        /// The exit code, or the number of the signal that ended the process.
        public var status: Int32
        /// Whether a signal ended it.
        public var isSignalled: Bool
        /// The standard output.
        public var output: String
        /// The standard error.
        public var errorOutput: String

        /// The lines of standard output, without an empty last one.
        public var lines: [String] {
            output.split(separator: "\n", omittingEmptySubsequences: false).map(String.init).dropLast()
        }
    }

    /// The path of a program of this build, which is beside the test's own program.
    public static func path(_ name: String = "holdfast") -> String {
        let own = (try? FileManager.default.destinationOfSymbolicLink(atPath: "/proc/self/exe")) ?? ""
        return URL(fileURLWithPath: own).deletingLastPathComponent().appending(path: name).path
    }

    /// The path of `TestWorker`.
    public static var worker: String { path("TestWorker") }

    /// The Python interpreter: `HOLDFAST_PYTHON`, which `Tools/test` sets to one with the pinned modules, or `python3`.
    public static var python: String { ProcessInfo.processInfo.environment["HOLDFAST_PYTHON"] ?? "python3" }

    /// A process that has not started; it gets this process's environment, the tests' journal, and `environment`.
    public static func process(
        _ arguments: [String],
        program: String = path(),
        environment: [String: String] = [:]
    ) -> Program {
        let inherited = ProcessInfo.processInfo.environment.merging(TestJournal.environment) { $1 }
        return Program(program, arguments, inherited.merging(environment) { $1 })
    }

    /// Runs a program until it ends, or until the test times out.
    ///
    /// - Parameters:
    ///   - arguments: The arguments of the program.
    ///   - input: The standard input; nil for none.
    ///   - program: The path of the program; by default, that of the tool.
    ///   - environment: Additions to this process's environment.
    /// - Returns: The results of the process.
    /// - Throws: If the program cannot be started.
    public static func run(
        _ arguments: [String],
        input: String? = nil,
        program: String = path(),
        environment: [String: String] = [:]
    ) throws -> Outcome {
        let process = process(arguments, program: program, environment: environment)
        // Use files instead of pipes, because a full pipe would block the program.
        let directory = FileManager.default.temporaryDirectory.appending(path: "holdfast-run-\(UUID().uuidString)")
        try FileManager.default.createDirectory(at: directory, withIntermediateDirectories: true)
        defer { try? FileManager.default.removeItem(at: directory) }
        func file(_ name: String, _ text: String) throws -> FileHandle {
            let url = directory.appending(path: name)
            try Data(text.utf8).write(to: url)
            return try FileHandle(forUpdating: url)
        }
        process.standardInput = try file("in", input ?? "")
        process.standardOutput = try file("out", "")
        process.standardError = try file("err", "")
        try process.run()
        process.waitUntilExit()
        return Outcome(
            status: process.terminationStatus,
            isSignalled: process.terminationReason == .uncaughtSignal,
            output: try text(directory.appending(path: "out")),
            errorOutput: try text(directory.appending(path: "err"))
        )
    }

    /// Runs a long program on a thread of its own, because a blocked task would delay the others.
    ///
    /// See ``run(_:input:program:environment:)``.
    public static func runBeside(
        _ arguments: [String],
        program: String = path(),
        environment: [String: String] = [:]
    ) async throws -> Outcome {
        try await beside { try run(arguments, program: program, environment: environment) }
    }

    /// The contents of a file.
    ///
    /// An empty file is not read, because Foundation would leak its buffer, which the address sanitizer reports.
    static func text(_ file: URL) throws -> String {
        let size = try file.resourceValues(forKeys: [.fileSizeKey]).fileSize ?? 0
        return size == 0 ? "" : String(decoding: try Data(contentsOf: file), as: UTF8.self)
    }

    /// Compiles a C file of the crash tests to a library that can be preloaded into a program.
    ///
    /// - Throws: The errors of the compiler.
    public static func library(_ name: String, in directory: String) throws -> String {
        let library = "\(directory)/\(name).so"
        let source = source("Tests/CrashTests/Preload/\(name).c").path
        let compiled = try run(
            ["cc", "-Wall", "-Werror", "-shared", "-fPIC", "-O1", "-o", library, source, "-ldl", "-lpthread"],
            program: "/usr/bin/env"
        )
        guard compiled.status == 0 else {
            throw CocoaError(.featureUnsupported, userInfo: [NSLocalizedDescriptionKey: compiled.errorOutput])
        }
        return library
    }

    /// A file of the package, by its path from the root.
    public static func source(_ path: String) -> URL {
        URL(fileURLWithPath: #filePath).deletingLastPathComponent().deletingLastPathComponent()
            .deletingLastPathComponent().appending(path: path)
    }

    /// The rows about a store in the article "Metrics".
    ///
    /// The rows about a replica come after them, and belong to `holdfast-node`.
    public static func metricRows() throws -> [Substring] {
        let article = try String(contentsOf: source("Documentation/Metrics.md"), encoding: .utf8)
        let end = article.range(of: "\n`holdfast-node` has")?.lowerBound ?? article.endIndex
        return article[..<end].split(separator: "\n").filter { $0.hasPrefix("| `holdfast_") }
    }
}
