import Foundation
import Holdfast
import HoldfastBytes
import HoldfastTesting
import RaftApply
import ReplayFormat
import ReplayStore
import TestSupport
import Testing

/// An unpacked replication fixture; `Tests/Compatibility/Fixtures/README.md` describes its files.
struct RecordedLog {
    /// An entry, with the outcome and the digest that it had in the release that recorded it.
    struct Record {
        var entry: LogEntry
        var outcome: String
        var digest: String

        var isNote: Bool { entry.command.first == 0 }
    }

    let directory: TemporaryDirectory
    let records: [Record]

    init(_ fixture: Fixture) throws {
        directory = try TemporaryDirectory()
        try fixture.copy(to: directory.appending("fixture"))
        let text = try String(contentsOfFile: directory.appending("fixture/log"), encoding: .utf8)
        records = try text.utf8.split(separator: UInt8(ascii: "\n")).map { line in
            let fields = line.split(separator: UInt8(ascii: " ")).map { String(decoding: $0, as: UTF8.self) }
            let entry = LogEntry(index: try #require(UInt64(fields[0])), command: try #require(Self.bytes(fields[1])))
            return Record(entry: entry, outcome: fields[2], digest: fields[3])
        }
    }

    var snapshot: String { directory.appending("fixture/snapshot") }
    var rollback: String { directory.appending("fixture/rollback") }
    var commands: [Record] { records.filter { !$0.isNote } }
    var notes: [[UInt8]] { records.filter(\.isNote).map(\.entry.command) }
    /// The encoded outcomes of the commands that were executed.
    var outcomes: [[UInt8]] { commands.compactMap { Self.bytes($0.outcome) } }

    /// The envelopes whose payload is a whole `FailoverCommand`.
    func wholeCommands() throws -> [CommandEnvelope] {
        try commands.map { try CommandEnvelope(decoding: $0.entry.command) }
            .filter { $0.parts == 1 && $0.kind >= CommandEnvelope.firstKind }
    }

    /// Opens an empty replica of this log.
    func openMachine() async throws -> FailoverStateMachine {
        try await .open(at: directory.appending("replica"), cluster: Array("fixture".utf8), options: .small)
    }

    /// Opens an empty member without an engine, which therefore adds no entries of its own.
    func openPlug() async throws -> RaftPlug {
        var options = ReplicaOptions(name: "reader")
        options.logger = .silent
        return RaftPlug(try await openMachine(), options: options)
    }

    /// Parses hexadecimal digits; returns nil for any other text.
    private static func bytes(_ text: String) -> [UInt8]? { hexadecimalBytes(text.utf8.span) }
}
