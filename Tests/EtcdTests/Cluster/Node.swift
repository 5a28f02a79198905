#if Etcd
import Foundation
import Glibc
import HoldfastPlatform
import HoldfastProcess
import TestSupport

/// One `holdfast-node` process, which can be ended and started again.
final class Node: Sendable {
    let name: String
    let port: UInt16
    private let host: String
    private let directory: String
    private let endpoints: [String]
    private let arguments: [String]
    private let process = Lock<ChildProcess?>(nil)

    /// Creates a node that reaches etcd's members at `endpoints`, and listens on `host`.
    init(
        _ name: String,
        port: UInt16,
        on host: String = "127.0.0.1",
        in directory: String,
        _ endpoints: [String],
        _ arguments: [String]
    ) {
        self.name = name
        self.port = port
        self.host = host
        self.directory = directory
        self.endpoints = endpoints
        self.arguments = arguments
    }

    var path: String { "\(directory)/\(name)" }

    var processID: pid_t? { process.withLock { $0?.process } }

    /// Everything that the process has logged.
    var log: String { (try? String(contentsOfFile: "\(path).log", encoding: .utf8)) ?? "" }

    func start() throws {
        let output = try File(appendingTo: "\(path).log")
        let words = [
            path, "--name", name, "--etcd", endpoints.joined(separator: ","), "--listen", "\(host):\(port)",
        ]
        let child = try ProcessOwner.start(
            Tool.path("holdfast-node"),
            words + arguments,
            standardOutput: output,
            standardError: output
        )
        process.withLock { $0 = child }
    }

    func signal(_ signal: Int32) {
        process.withLock { process in
            if let process { _ = kill(process.process, signal) }
        }
    }

    /// Ends the process by a signal, and returns how it ended.
    @discardableResult
    func end(by signal: Int32) -> ChildProcess.Ending? {
        process.withLock { process in
            guard let child = process else { return nil }
            _ = kill(child.process, signal)
            defer { process = nil }
            return try? child.wait(atMost: 60_000_000_000)
        }
    }

    /// Waits for the process to end by itself, and returns how it ended; nil if it does not end within a minute.
    func ended() -> ChildProcess.Ending? {
        process.withLock { process in
            guard let child = process, let ending = (try? child.wait(atMost: 60_000_000_000)) ?? nil else { return nil }
            process = nil
            return ending
        }
    }

    /// Starts the process again if it has ended by itself, as a replica does that needs a snapshot.
    func restartIfEnded() throws {
        let hasEnded = process.withLock { process in
            guard let child = process else { return false }
            return ((try? child.poll()) ?? nil) != nil
        }
        if hasEnded {
            end(by: SIGKILL)
            try start()
        }
    }

    func wipe() throws { try FileManager.default.removeItem(atPath: path) }
}
#endif
