import HoldfastTesting
import RaftApply
import TestSupport
import Testing

@Suite("Notes that a member cannot use", .throttled) struct NoteTests {
    /// Delivers notes and then a valid report, which must take effect; returns the indices that were logged.
    private func loggedIndices(_ notes: [String]) async throws -> [String?] {
        let directory = try TemporaryDirectory()
        let lines = LogLines()
        let plug = try await Plugs.open(directory.appending("m"), change: { $0.logger = lines.logger })
        let report = #"{"report":{"_0":{"member":"a","syncedIndex":0,"digestIndex":0,"digest":"","at":0}}}"#
        for (index, note) in zip(UInt64(1)..., notes + [report]) { plug.apply([0] + Array(note.utf8), at: index) }
        #expect(try await plug.replica.engine.members().map(\.member) == ["a"])
        await plug.close()
        return lines.all.filter { $0.message.hasPrefix("A note") }.map { $0.metadata["holdfast.index"] }
    }

    @Test(
        "an invalid note is skipped and logged, but not at every repetition",
        arguments: [#"{"report":{"_0":{"member":"b"}}}"#, #"{"lead":{"_0":"seven"}}"#, #"{"forget":"#, ""]
    )
    func invalid(note: String) async throws {
        #expect(try await loggedIndices([note, note]) == ["1"])
    }

    @Test("the kinds and fields of later releases cause no warning") func unknown() async throws {
        #expect(try await loggedIndices([#"{"later":{"_0":1}}"#, #"{"lead":{"_0":7,"later":1}}"#]) == [])
    }
}
