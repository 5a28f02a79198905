import Foundation
import Glibc

/// A service, in a process of its own, that has created a store and keeps it open: the task `serve` of `TestWorker`.
public final class Service {
    private let process: Program
    private let input = Pipe()

    /// Starts the service, which is killed when the last reference is released.
    ///
    /// On return, everything that it did with the store is acknowledged, and most of it is in the store's journal.
    ///
    /// - Parameters:
    ///   - path: The store's directory, which does not exist yet.
    ///   - isNew: Whether the service leaves the store as it was created.
    /// - Throws: If the service cannot create the store.
    public convenience init(_ path: String, isNew: Bool = false) throws { try self.init(path, isNew ? "none" : "all") }

    /// Starts a service that opens an existing store.
    public convenience init(opening path: String) throws { try self.init(path, "open") }

    /// Starts a process that keeps an existing store open, and has no control socket.
    public convenience init(holding path: String) throws { try self.init(path, "hold") }

    /// The ID of the process.
    public var processID: Int32 { process.processIdentifier }

    private init(_ path: String, _ work: String) throws {
        process = Tool.process(["serve", path, work], program: Tool.worker)
        let output = Pipe()
        process.standardInput = input
        process.standardOutput = output
        try process.run()
        let line = String(decoding: output.fileHandleForReading.availableData, as: UTF8.self)
        guard line == "ready\n" else {
            throw CocoaError(.executableLoad, userInfo: [NSLocalizedDescriptionKey: "The service said '\(line)'"])
        }
    }

    /// Closes the store, and returns whether that succeeded.
    public func close() throws -> Bool {
        try input.fileHandleForWriting.close()
        process.waitUntilExit()
        return process.terminationReason == .exit && process.terminationStatus == 0
    }

    /// Kills the process.
    public func kill() {
        Glibc.kill(process.processIdentifier, SIGKILL)
        process.waitUntilExit()
    }

    /// Lets the process repeat a change until it reaches a named step, which kills it, and returns whether it did.
    public func kill(at point: String) throws -> Bool {
        try input.fileHandleForWriting.write(contentsOf: Data("\(point)\n".utf8))
        process.waitUntilExit()
        return process.terminationReason == .uncaughtSignal
    }
}
