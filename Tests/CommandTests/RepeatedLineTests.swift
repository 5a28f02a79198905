import TestSupport
import Testing

@Suite("A line whose write is queued already", .throttled) struct RepeatedLineTests {
    private func line(_ sequence: Int, _ value: String, _ more: String = "") -> String {
        #"{"origin":"us","incarnation":0,"sequence":\#(sequence),"key":"k","value":"\#(value)"\#(more)}"# + "\n"
    }

    @Test("append skips a write that is already queued, and refuses one with other contents") func repeated() throws {
        let store = try ToolStore()
        try store.run("append", "--region", "eu", input: line(1, "a") + line(2, "b"))
        let again = try store.run("append", "--region", "eu", input: line(2, "b", #","timestampMs":7"#) + line(3, "c"))
        #expect(again.status == 0 && again.output.contains(#""accepted":1,"duplicates":1"#), "\(again.errorOutput)")
        let other = try store.run("append", "--region", "eu", input: line(4, "d") + line(2, "other"))
        #expect(other.status == 65, "\(other.errorOutput)")
        #expect(
            other.errorOutput.contains("Line 2: Sequence 2 of 'us', incarnation 0, is not the write that is queued")
        )
        #expect(try store.statistics("eu")["entries"] as? Int == 3)
    }

    @Test("a write may be repeated in an append that ends elsewhere") func otherAppend() throws {
        let store = try ToolStore()
        let input = line(1, "a", #","continues":true"#) + line(2, "b") + line(1, "a")
        let outcome = try store.run("append", "--region", "eu", input: input)
        #expect(outcome.output.contains(#""accepted":2,"duplicates":1"#), "\(outcome.errorOutput)")
    }
}
