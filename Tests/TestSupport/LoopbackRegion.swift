import Foundation

/// The HTTP receiver of a region, in a process of its own: `Tests/CommandTests/Scripts/region.py`.
public final class LoopbackRegion {
    private let process: Program
    private let directory: String
    /// The address at which it listens, such as `http://127.0.0.1:40001`.
    public let address: String

    /// Starts the receiver, which ends when the last reference is released.
    ///
    /// - Parameter directory: The directory in which it stores the requests.
    /// - Throws: If the receiver cannot be started.
    public init(_ directory: String) throws {
        try FileManager.default.createDirectory(atPath: directory, withIntermediateDirectories: true)
        self.directory = directory
        process = Tool.process(
            [Tool.python, Tool.source("Tests/CommandTests/Scripts/region.py").path, directory],
            program: "/usr/bin/env"
        )
        let output = Pipe()
        process.standardOutput = output
        try process.run()
        var line = Data()
        while !line.contains(UInt8(ascii: "\n")) {
            let more = output.fileHandleForReading.availableData
            guard !more.isEmpty else { throw CocoaError(.fileReadUnknown) }
            line += more
        }
        address = "http://127.0.0.1:\(String(decoding: line, as: UTF8.self).dropLast())"
    }

    /// The requests so far, as JSON objects.
    public func requests() throws -> [[String: Any]] { try lines("requests") }

    /// The probes so far, as JSON objects.
    public func probes() throws -> [[String: Any]] { try lines("probes") }

    /// Opens the path `/gate`, which answers 502 until then.
    public func open() throws { try Data().write(to: URL(fileURLWithPath: "\(directory)/open")) }

    /// Sets the response of the path `/scripted`: a JSON object with `status`, `text` and headers.
    public func respond(_ json: String) throws {
        try Data(json.utf8).write(to: URL(fileURLWithPath: "\(directory)/response"), options: .atomic)
    }

    /// The sequences of the writes that it has accepted, in order.
    public func sequences() throws -> [Int] { try lines("received").compactMap { $0["sequence"] as? Int } }

    private func lines(_ name: String) throws -> [[String: Any]] {
        let file = URL(fileURLWithPath: "\(directory)/\(name)")
        guard FileManager.default.fileExists(atPath: file.path) else { return [] }
        let data = Data(try Tool.text(file).utf8)
        // The receiver may be writing the last line, so read only as far as the last line ends.
        guard let end = data.lastIndex(of: UInt8(ascii: "\n")) else { return [] }
        return try data[..<end].split(separator: UInt8(ascii: "\n")).compactMap { line in
            try JSONSerialization.jsonObject(with: Data(line)) as? [String: Any]
        }
    }
}
