import Holdfast
import ReplayFormat
import TestSupport
import Testing

@testable import RaftApply

/// If one of these fails, extend the recorder as `Tests/Compatibility/Fixtures/README.md` describes.
@Suite("The replication fixtures cover the whole format", .throttled) struct ReplicatedCoverageTests {
    private let logs: [RecordedLog]

    init() throws { logs = try Fixture.replication.map(RecordedLog.init) }

    @Test("every kind of command, step and outcome is in a fixture") func kinds() throws {
        let commands = try logs.flatMap { try $0.wholeCommands() }
        #expect(Set(commands.map(\.kind)) == Self.knownTags { try FailoverCommand.decode(kind: $0, []) })
        for kind in [FailoverCommand.wal(.stop).kind, FailoverCommand.closing(.finish(1)).kind] {
            let steps = Set(commands.filter { $0.kind == kind }.map { $0.payload[0] })
            #expect(steps == Self.knownTags { try FailoverCommand.decode(kind: kind, [$0]) })
        }
        let outcomes = Set(logs.flatMap(\.outcomes).map { $0[0] })
        #expect(outcomes == Self.knownTags { try FailoverOutcome.decode(.init(agreed: [$0])) })
    }

    @Test("every command version is in a fixture") func versions() throws {
        let commands = try logs.flatMap { try $0.wholeCommands() }.map {
            try FailoverCommand.decode(kind: $0.kind, $0.payload)
        }
        let missing = (2...FailoverCommand.versionMax).filter { !commands.contains(.raiseVersion($0)) }
        #expect(missing == [])
    }

    @Test("an application's appends are in a fixture") func committedAppends() throws {
        let kinds = try logs.flatMap(\.commands).map { try CommandEnvelope(decoding: $0.entry.command).kind }
        #expect(Set(kinds).contains(CommittedAppend.kind))
    }

    @Test("every kind of note is in a fixture, with a value for every property") func notes() throws {
        let complete = try logs.flatMap(\.notes).compactMap(Note.decode).filter { !Self.containsNil($0) }
        let kinds = Set(complete.compactMap { Mirror(reflecting: $0).children.first?.label })
        #expect(kinds == Set(Note.CodingKeys.allCases.map(\.rawValue)))
    }

    /// Asks a decoder which tags it knows, so that no list here can fall behind it.
    ///
    /// A known tag without its fields is decoded, or fails for another reason than being unknown.
    private static func knownTags<Value>(_ decode: (UInt8) throws -> Value?) -> Set<UInt8> {
        Set(UInt8.min...UInt8.max).filter { tag in
            do { return try decode(tag) != nil } catch { return !"\(error)".hasSuffix("is unknown") }
        }
    }

    private static func containsNil(_ value: Any) -> Bool {
        let mirror = Mirror(reflecting: value)
        if mirror.displayStyle == .optional, mirror.children.isEmpty { return true }
        return mirror.children.contains { containsNil($0.value) }
    }
}
