private import Foundation

/// A server on the loopback interface that misbehaves on command: `relay.py` or `faulty_etcd.py`.
///
/// `@unchecked`, because the compiler cannot know that the lock protects the process and its pipes.
public final class LoopbackScript: @unchecked Sendable {
    private let lock = NSLock()
    private let process: Program
    private let commands = Pipe()
    private let answers = Pipe()
    /// The port on which it listens.
    public let port: UInt16

    /// The address at which it listens, `HOST:PORT`.
    public var endpoint: String { "127.0.0.1:\(port)" }

    /// Starts a script, which ends when the last reference is released.
    ///
    /// - Throws: If the script cannot be started, for example because the Python package `h2` is missing.
    private init(_ name: String, _ arguments: [String]) throws {
        let script = Tool.source("Tests/TestSupport/Etcd/\(name)").path
        process = Tool.process([Tool.python, script] + arguments, program: "/usr/bin/env")
        process.standardInput = commands
        process.standardOutput = answers
        try process.run()
        guard let port = UInt16(try Self.line(of: answers)) else {
            throw EtcdCluster.Failure(description: "\(name) did not print its port")
        }
        self.port = port
    }

    /// A relay to a port of the loopback interface.
    public static func relay(to target: UInt16) throws -> LoopbackScript {
        try LoopbackScript("relay.py", ["\(try LoopbackPort.free())", "\(target)"])
    }

    /// A gRPC server with a fault.
    public static func etcd(_ fault: String...) throws -> LoopbackScript { try LoopbackScript("faulty_etcd.py", fault) }

    /// Sends a command, and returns the numbers in the answer.
    @discardableResult
    public func tell(_ command: String) throws -> [Int] {
        lock.lock()
        defer { lock.unlock() }
        try commands.fileHandleForWriting.write(contentsOf: Data("\(command)\n".utf8))
        return try Self.line(of: answers).split(separator: " ").compactMap { Int($0) }
    }

    private static func line(of pipe: Pipe) throws -> String {
        var line = Data()
        while line.last != UInt8(ascii: "\n") {
            let more = pipe.fileHandleForReading.availableData
            guard !more.isEmpty else { throw EtcdCluster.Failure(description: "a script of the tests has ended") }
            line += more
        }
        return String(decoding: line.dropLast(), as: UTF8.self)
    }
}
