import Holdfast
import TestSupport
import Testing

@testable import HoldfastTool

@Suite("Times on the command line", .throttled) struct TypedTimeTests {
    private static let noon: Int64 = 1_797_768_000_000

    private func point(_ text: String) throws -> Int64? {
        guard case .point(let time) = try TypedTime(text).meaning else { return nil }
        return time.milliseconds
    }

    @Test(
        "a time is a date, a time with or without a zone, or a number since 1970",
        arguments: [
            ("2026-12-20T12:00", noon), ("2026-12-20 12:00", noon), ("2026-12-20T12:00:00Z", noon),
            ("2026-12-20T13:00+01:00", noon), ("2026-12-20 06:30 -0530", noon), ("2026-12-20", noon - 43_200_000),
            ("2026-12-20T12:00:00.25Z", noon + 250), ("2026-12-20 12:00:00,250999999+00:00", noon + 250),
            ("1797768000", noon), ("1797768000000", noon), ("1797768000000000", noon), ("1797768000000000000", noon),
            ("0", 0), ("1970-01-01", 0), ("1969-12-31", -86_400_000), ("2000-02-29", 951_782_400_000),
        ]
    )
    func points(text: String, milliseconds: Int64) throws { #expect(try point(text) == milliseconds) }

    @Test("a time can be a duration before or after now") func lengths() throws {
        let now = Timestamp(milliseconds: Self.noon)
        let time = try TypedTime("90min")
        #expect(time.before(now) == Timestamp(milliseconds: Self.noon - 5_400_000))
        #expect(time.after(now) == Timestamp(milliseconds: Self.noon + 5_400_000))
    }

    @Test(
        "an ambiguous or impossible time is refused, with a suggestion",
        arguments: [
            ("2026-02-30", "does not exist"), ("2026-13-01", "does not exist"), ("2026-12-20T24:00", "does not exist"),
            ("01/02/2026", "2026-12-20"), ("2026/12/20", "2026-12-20"), ("2026-2-3", "2026-12-20"),
            ("2026", "a date or a number"), ("20261220", "a date or a number"), ("202612201400", "a date or a number"),
            ("2026-12-20T12:00+25:00", "+01:00"), ("tomorrow", "such as 90min"), ("", "such as 90min"),
            ("99999999999999999999", "such as 90min"),
        ]
    )
    func refused(text: String, advice: String) {
        let error = #expect(throws: (any Error).self) { try TypedTime(text) }
        #expect("\(String(describing: error))".contains(advice))
    }

    @Test("records accepts times, and says how it understood them") func records() throws {
        let store = try ToolStore()
        try store.run("append", "--region", "eu", input: ToolStore.lines(1...3))
        let recent = try store.run("records", "--since", "1h")
        #expect(recent.lines.count == 3)
        #expect(recent.errorOutput.contains("--since 1h means 20"))
        #expect(try store.run("records", "--until", "1h").lines.isEmpty)
        #expect(try store.run("records", "--since", "2100-01-01").lines.isEmpty)
        let line = try #require(try object(try store.run("records", "--limit", "1").lines[0]))
        let queued = try #require(line["enqueuedAtMs"] as? Int)
        // A time in seconds covers all entries of that second.
        #expect(try !store.run("records", "--since", "\(queued / 1000)", "--until", "\(queued / 1000)").lines.isEmpty)
        let plain = try store.run("records", "--since", "\(queued)", "--until", "\(queued)")
        #expect(!plain.lines.isEmpty && plain.errorOutput.isEmpty)
        #expect(try store.run("records", "--since", "2026-02-30").status == 64)
        #expect(try store.run("records", "--since", "1h", "--until", "2h").status == 64)
    }

    @Test("region pause accepts a time for the end of the pause") func pause() throws {
        let store = try ToolStore()
        let paused = try store.run("region pause", "eu", "--until", "2100-01-01T00:00+01:00")
        #expect(try object(paused.output)?["pausedUntilMs"] as? Int == 4_102_441_200_000)
        #expect(try store.run("region pause", "eu", "--until", "2h").status == 0)
        #expect(try store.run("region pause", "eu", "--until", "2000-01-01").status == 64)
        #expect(try store.run("region pause", "eu", "--until", "2h", "--for", "1h").status == 64)
    }
}
