import HoldfastTesting
import RegionFailover
import ReplayFormat
import ReplayStore
import TestSupport
import Testing

@testable import HoldfastTool

@Suite("Long lines that the tool prints", .serialized, .throttled) struct LongLineTests {
    /// Printed as text, a byte of 1 takes six characters.
    ///
    /// So the line with such a text is longer than the one with the largest value as hex.
    @Test(
        "the tool can read every line that it prints, however long",
        arguments: [
            ("utf8", Rounds.count(384 << 10, thorough: 6 << 20)),
            ("hex", Rounds.count(1 << 20, thorough: OutstandingWrite.valueSizeMax)),
        ]
    )
    func long(form: String, bytes: Int) async throws {
        let made = try ToolStore()
        let store = try await ReplayStore.open(made.path, .existing, options: .tool) { (_) throws(HoldfastError) in
            ()
        }.0
        let write = OutstandingWrite(
            origin: "us",
            incarnation: 0,
            sequence: 1,
            key: Array("k".utf8),
            value: [UInt8](repeating: 1, count: bytes)
        )
        _ = try await store.append(.known([write]), to: ["eu"], ifEpoch: nil, at: Timestamp(milliseconds: 0))
        await store.close()
        let (dump, new) = (made.directory.appending("dump"), made.directory.appending("new"))
        let script = #""$0" dump "$1" --values \#(form) > "$2" && "$0" load "$3" "$2" && "$0" diff "$1" "$3""#
        let outcome = try await Tool.runBeside(["-c", script, Tool.path(), made.path, dump, new], program: "/bin/sh")
        #expect(outcome.status == 0, "\(outcome.errorOutput)")
    }

    @Test("the longest line that the tool can print is within its limit for reading") func limit() {
        let name = String(repeating: "r", count: RegionID.lengthMax)
        let numbers = 40 * 20
        let texts = OutstandingWrite.keySizeMax + OutstandingWrite.valueSizeMax + OutstandingWrite.clockSizeMax
        #expect(6 * texts + 2 * name.utf8.count + numbers <= ObjectReader.lengthMax)
    }
}
