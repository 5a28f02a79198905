import Foundation
private import Glibc
package import HoldfastPlatform
package import HoldfastProcess

/// Owns the processes that a test case or a suite starts, and kills them when it ends or times out.
///
/// Reference counting is not enough for this: a task that outlives its test can keep a process alive, and a script's
/// children survive the script. Process groups would miss daemons, and would not get Ctrl-C from the terminal. So each
/// process gets an environment variable with its owner's ID, which its descendants inherit.
package final class ProcessOwner: Sendable {
    /// The reference is weak, so that `ChildProcess.deinit` kills the process when the test drops its last reference.
    private struct Child { weak var process: ChildProcess? }

    /// The owner of the running test case or suite; nil outside of them.
    @TaskLocal static var current: ProcessOwner?
    private static let variable = "HOLDFAST_TEST_OWNER"

    private let id = UUID().uuidString
    /// The processes that were started directly; nil after ``close()``.
    private let children = Lock<[Child]?>([])

    package init() {}

    /// Starts a process that is killed when the running test case or suite ends.
    ///
    /// - Throws: If the process cannot be started, or if its test has already ended or timed out.
    package static func start(
        _ program: String,
        _ arguments: [String],
        environment: [String: String] = ProcessInfo.processInfo.environment,
        standardInput: File? = nil,
        standardOutput: File? = nil,
        standardError: File? = nil
    ) throws -> ChildProcess {
        var environment = environment
        if let current { environment[variable] = current.id }
        let process = try ChildProcess(
            program,
            arguments,
            environment: environment,
            standardInput: standardInput,
            standardOutput: standardOutput,
            standardError: standardError,
            isGroup: false
        )
        try current?.children.withLock { children in
            guard children != nil else { throw Unexpected("\(program) was started after its test had ended.") }
            children?.append(Child(process: process))
        }
        return process
    }

    /// Runs `body`, and then kills the processes that it has left running.
    package func run(_ body: () async throws -> Void) async rethrows {
        defer { close() }
        try await Self.$current.withValue(self) { try await body() }
    }

    /// Kills all processes and their descendants, and refuses new ones.
    func close() {
        guard let started = children.withLock({ $0.take() }), !started.isEmpty else { return }
        for child in started { child.process?.kill() }
        // Repeat, because a process can fork between the scan and the signal.
        var killed = Set<pid_t>()
        while case let found = descendants().subtracting(killed), !found.isEmpty {
            for process in found { kill(process, SIGKILL) }
            killed.formUnion(found)
        }
    }

    private func descendants() -> Set<pid_t> {
        let mark = Data("\(Self.variable)=\(id)".utf8)
        let all = ((try? FileSystem.names(in: "/proc")) ?? []).compactMap { pid_t($0) }
        return Set(all).filter { Data(Self.environment(of: $0)).range(of: mark) != nil }
    }

    private static func environment(of process: pid_t) -> [UInt8] {
        func read(_ name: String) -> [UInt8] {
            (try? File("/proc/\(process)/\(name)", O_RDONLY).read(atMost: 256 << 10)) ?? []
        }
        let environment = read("environ")
        guard environment.isEmpty else { return environment }
        // Both files are empty during execve, so wait for it to finish. Zombies and kernel threads have no executable.
        while FileManager.default.fileExists(atPath: "/proc/\(process)/exe"), read("cmdline").isEmpty { sched_yield() }
        return read("environ")
    }
}
