import Foundation
package import HoldfastTesting

/// A store that the tool created, with functions that run the tool on it.
package struct ToolStore {
    package let directory: TemporaryDirectory
    package let path: String

    package init(_ options: String...) throws {
        directory = try TemporaryDirectory()
        path = directory.appending("store")
        let made = try Tool.run(["init", path, "--local", "us", "--regions", "us,eu,ap"] + options)
        guard made.status == 0 else { throw Unexpected(made.errorOutput) }
    }

    /// An existing store in a directory.
    package init(_ path: String, in directory: TemporaryDirectory) {
        (self.directory, self.path) = (directory, path)
    }

    @discardableResult
    package func run(_ subcommand: String, _ arguments: String..., input: String? = nil) throws -> Tool.Outcome {
        try Tool.run(subcommand.split(separator: " ").map(String.init) + [path] + arguments, input: input)
    }

    /// Lines of input with the sequences in `range`, each with a key and a value of its own.
    package static func lines(_ range: ClosedRange<Int>) -> String {
        range.map { #"{"origin":"us","incarnation":0,"sequence":\#($0),"key":"k\#($0)","value":"v\#($0)"}"# + "\n" }
            .joined()
    }

    /// The digest of each region.
    package static func regionDigests(_ path: String) throws -> [String] {
        try ["ap", "eu", "us"].map { try Tool.run(["digest", path, "--region", $0]).output }
    }

    /// The objects that a subcommand prints; throws if it fails.
    package func rows(_ subcommand: String, _ arguments: String...) throws -> [[String: Any]] {
        let outcome = try Tool.run(
            subcommand.split(separator: " ").map(String.init) + [path] + arguments + ["--format", "jsonl"]
        )
        guard outcome.status == 0 else { throw Unexpected(outcome.errorOutput) }
        return try outcome.lines.compactMap { try object($0) }
    }

    package func statistics(_ region: String) throws -> [String: Any] {
        let outcome = try run("queues", "--format", "jsonl")
        let rows = try outcome.lines.compactMap { try object($0) }
        guard let row = rows.first(where: { $0["region"] as? String == region }) else {
            throw Unexpected("no region \(region): \(outcome.errorOutput)")
        }
        return row
    }
}

/// The members of a line of JSON; nil if it is no object.
package func object(_ line: String) throws -> [String: Any]? {
    try JSONSerialization.jsonObject(with: Data(line.utf8)) as? [String: Any]
}

extension String {
    /// A suggested command without `--if-plan`, whose value depends on the store's random ID.
    package var withoutPlanDigest: String { replacing(#/ --if-plan [0-9a-f]{12}/#, with: "") }
}
