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
    private let directory: String
    private let endpoints: [String]
    private let arguments: [String]
    private let process = Lock<ChildProcess?>(nil)

    /// Creates a node that reaches etcd's members at `endpoints`.
    init(_ name: String, port: UInt16, in directory: String, _ endpoints: [String], _ arguments: [String]) {
        self.name = name
        self.port = port
        self.directory = directory
        self.endpoints = endpoints
        self.arguments = arguments
    }

    private var path: String { "\(directory)/\(name)" }

    /// Everything that the process has logged.
    var log: String { (try? String(contentsOfFile: "\(path).log", encoding: .utf8)) ?? "" }

    func start() throws {
        let output = try File(appendingTo: "\(path).log")
        let words = [
            path, "--name", name, "--etcd", endpoints.joined(separator: ","), "--listen", "127.0.0.1:\(port)",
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

    /// Ends the process by a signal, and waits until it has ended.
    func end(by signal: Int32) {
        process.withLock { process in
            guard let child = process else { return }
            _ = kill(child.process, signal)
            _ = try? child.wait(atMost: 60_000_000_000)
            process = nil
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
