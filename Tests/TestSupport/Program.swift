public import Foundation
private import Glibc
private import HoldfastPlatform
private import HoldfastProcess

/// A program in a process of its own, with the interface of `Foundation.Process`.
///
/// `Foundation.Process` reads past a buffer if this process has more than about 1,300 open files, as a test run has.
public final class Program {
    /// How a program ended.
    public enum Reason: Sendable {
        /// By itself, with an exit code.
        case exit
        /// By a signal.
        case uncaughtSignal
    }

    private let path: String
    private let arguments: [String]
    private let environment: [String: String]
    private var child: ChildProcess?

    /// The directory in which the process starts; this process's own if nil.
    public var currentDirectoryURL: URL?
    /// A `FileHandle` or a `Pipe`; this process's own when nil.
    public var standardInput: Any?
    /// A `FileHandle` or a `Pipe`; this process's own when nil.
    public var standardOutput: Any?
    /// A `FileHandle` or a `Pipe`; this process's own when nil.
    public var standardError: Any?

    init(_ path: String, _ arguments: [String], _ environment: [String: String]) {
        self.path = path
        self.arguments = arguments
        self.environment = environment
    }

    /// Starts the process, which is killed when the last reference is released, or by its `ProcessOwner`.
    ///
    /// - Throws: If the process cannot be started.
    public func run() throws {
        var given: [FileHandle] = []
        let streams = [standardInput, standardOutput, standardError].enumerated().map { number, stream -> File? in
            let handle: FileHandle
            switch stream {
            case let pipe as Pipe:
                handle = number == 0 ? pipe.fileHandleForReading : pipe.fileHandleForWriting
                given.append(handle)
            case let file as FileHandle: handle = file
            default: return nil
            }
            return File(adopting: fcntl(handle.fileDescriptor, F_DUPFD_CLOEXEC, 3), path: "stream \(number)")
        }
        let place = currentDirectoryURL.map { ["/usr/bin/env", "-C", $0.path] } ?? []
        let words = place + [path] + arguments
        child = try ProcessOwner.start(
            words[0],
            Array(words[1...]),
            environment: environment,
            standardInput: streams[0],
            standardOutput: streams[1],
            standardError: streams[2]
        )
        for handle in given { try handle.close() }
    }

    /// The process ID; 0 before the start.
    public var processIdentifier: Int32 { child?.process ?? 0 }

    /// Whether the process is running.
    public var isRunning: Bool {
        guard let child else { return false }
        return (try? child.poll()) == nil
    }

    /// Waits for the end of the process.
    public func waitUntilExit() { _ = ending }

    /// The exit code, or the number of the signal that ended the process; waits for its end.
    public var terminationStatus: Int32 {
        switch ending {
        case .exited(let code): code
        case .signalled(let number): number
        }
    }

    /// How the process ended; waits for its end.
    public var terminationReason: Reason {
        if case .exited = ending { .exit } else { .uncaughtSignal }
    }

    private var ending: ChildProcess.Ending {
        // No timeout covers code outside a test, such as the condition of a trait.
        let limit = UInt64(Timeout.standard.duration / .nanoseconds(1))
        if ProcessOwner.current == nil, (try? child?.wait(atMost: limit)) == nil { child?.kill() }
        guard let ending = try? child?.wait() else { fatalError("\(path) was not started, or not by this process") }
        return ending
    }
}
