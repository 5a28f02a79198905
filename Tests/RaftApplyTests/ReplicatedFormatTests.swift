import Foundation
import Holdfast
import HoldfastTesting
import RegionFailover
import ReplayFormat
import ReplayStore
import TestSupport
import Testing

@testable import HoldfastCore
@testable import RaftApply

@Suite("The logs and snapshots of earlier releases", .throttled) struct ReplicatedFormatTests {
    @Test("every command has the outcome and the digest that it had in its release", arguments: Fixture.replication)
    func outcomes(fixture: Fixture) async throws {
        let log = try RecordedLog(fixture)
        let machine = try await log.openMachine()
        for record in log.commands {
            let outcome = try Self.text(await machine.apply([record.entry])[0].outcome)
            let digest = try await machine.digest().digest
            let place: Comment = "entry \(record.entry.index) of kind \(record.entry.command[1])"
            #expect(outcome == record.outcome, place)
            #expect(digest == record.digest, place)
            // All later digests would differ too.
            if digest != record.digest { break }
        }
        await machine.close()
    }

    @Test("envelopes, commands and outcomes are encoded as the same bytes", arguments: Fixture.replication)
    func bytes(fixture: Fixture) throws {
        let log = try RecordedLog(fixture)
        for bytes in log.commands.map(\.entry.command) {
            #expect(try CommandEnvelope(decoding: bytes).encoded() == bytes)
        }
        // Kind 46 is only decoded.
        for envelope in try log.wholeCommands() where envelope.kind != 46 {
            let command = try #require(try FailoverCommand.decode(kind: envelope.kind, envelope.payload))
            #expect(command.kind == envelope.kind)
            #expect(command.encoded() == envelope.payload, "\(command)")
            #expect(FailoverCommand.kindVersion == envelope.kindVersion)
        }
        for bytes in log.outcomes { #expect(try FailoverOutcome.decode(.init(agreed: bytes)).row.agreed == bytes) }
    }

    @Test("notes and the trailers of snapshots are encoded as equal JSON", arguments: Fixture.replication)
    func json(fixture: Fixture) throws {
        let log = try RecordedLog(fixture)
        for recorded in log.notes {
            let encoded = try #require(try Note.decode(recorded)).encoded()
            #expect(encoded.first == 0)
            #expect(try Self.sortedJSON(encoded.dropFirst()) == Self.sortedJSON(recorded.dropFirst()))
        }
        for path in [log.snapshot, log.rollback] {
            let file = try SnapshotFile(of: path)
            try file.copyStore(from: path, to: path + ".copy")
            try file.append(to: path + ".copy")
            #expect(try Self.trailer(of: path + ".copy") == Self.trailer(of: path))
        }
    }

    @Test("a plug installs the snapshot, and continues with the rest of the log", arguments: Fixture.replication)
    func snapshot(fixture: Fixture) async throws {
        let log = try RecordedLog(fixture)
        let plug = try await log.openPlug()
        try plug.restore(from: log.snapshot)
        let (position, digest) = try await plug.replica.stateMachine.digest()
        #expect(digest == log.records.first { $0.entry.index == position.index }?.digest)
        for entry in log.records.map(\.entry) where entry.index > position.index {
            plug.apply(entry.command, at: entry.index)
        }
        try plug.sync()
        #expect(try await plug.replica.stateMachine.digest().digest == log.records.last?.digest)
        let reports = try await plug.replica.engine.members()
        #expect(reports.map(\.member) == ["complete"])
        // A span is an array, so equal JSON does not prove that its numbers have kept their meaning.
        #expect(reports.first?.health?.log == [LogGrowth.Span(index: 16, entries: 17, bytes: 18)])
        await plug.close()
    }

    @Test("the rollback copy replaces a newer state, and the snapshot does not", arguments: Fixture.replication)
    func rollback(fixture: Fixture) async throws {
        let log = try RecordedLog(fixture)
        let plug = try await log.openPlug()
        func queueLengths() async throws -> [UInt64] { try await plug.replica.stateMachine.statistics().map(\.entries) }
        try plug.restore(from: log.snapshot)
        let earlier = try await queueLengths()
        for entry in log.commands.map(\.entry) { plug.apply(entry.command, at: entry.index) }
        try plug.restore(from: log.snapshot)
        #expect(try await queueLengths() != earlier)
        try plug.restore(from: log.rollback)
        #expect(try await queueLengths() == earlier)
        await plug.close()
    }

    @Test("a new rollback copy has the version of its snapshot, but at least 11", arguments: Fixture.replication)
    func copy(fixture: Fixture) async throws {
        let log = try RecordedLog(fixture)
        let plug = try await log.openPlug()
        try RaftPlug.copyForRollback(log.snapshot, to: log.snapshot + ".copy", epochSeen: 1)
        try plug.restore(from: log.snapshot)
        let version = plug.replica.stateMachine.version
        try plug.restore(from: log.snapshot + ".copy")
        #expect(plug.replica.stateMachine.version == max(version, 11))
        await plug.close()
    }

    @Test("a rule that applying a log cannot show keeps its command version") func versions() {
        // This rule needs a restored store, which no command produces.
        #expect(FailoverCommand.formerPrimaryMarkVersion == 9)
    }

    /// Formats an outcome as a fixture does, without the message, which may differ between releases.
    private static func text(_ outcome: ProposalOutcome) throws -> String {
        guard case .executed(let bytes) = outcome else { return "\(outcome)" }
        return bytes.isEmpty ? "none" : try RaftRows.Outcome(decoding: bytes.span).agreed.hex
    }

    private static func trailer(of path: String) throws -> String {
        let bytes = Array(try Data(contentsOf: URL(fileURLWithPath: path)))
        let length = bytes.suffix(8).reduce(0) { $0 << 8 | Int($1) }
        return try sortedJSON(bytes.dropLast(8).suffix(length))
    }

    private static func sortedJSON(_ bytes: ArraySlice<UInt8>) throws -> String {
        let value = try JSONSerialization.jsonObject(with: Data(bytes))
        return String(decoding: try JSONSerialization.data(withJSONObject: value, options: .sortedKeys), as: UTF8.self)
    }
}
