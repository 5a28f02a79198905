import Foundation
import HoldfastTesting
import TestSupport
import Testing

@Suite("Text as other programs save it", .timeout(minutes: 5), .throttled) struct SavedTextTests {
    private let store: ToolStore

    init() throws { store = try ToolStore() }

    @Test("a file of headers works as editors save it, and its comments are not sent", .needsPython) func headers()
        throws
    {
        let region = try LoopbackRegion(store.directory.appending("region"))
        let path = store.directory.appending("headers")
        let text = "# for eu\n#X-Old: production\n\nAuthorization: Bearer secret \n"
        for (number, bytes) in zip(1..., SavedText.variants(of: text)) {
            try Data(bytes).write(to: URL(fileURLWithPath: path))
            try store.run("append", "--region", "eu", input: ToolStore.lines(number...number))
            let options = ["--region", "eu", "--once", "--give-up-after", "1min", "--headers", path]
            let outcome = try Tool.run(["replay", store.path, "--post", region.address + "/token"] + options)
            try #require(outcome.status == 0, "variant \(number): \(outcome.errorOutput)")
        }
        #expect(try !"\(region.requests() + region.probes())".contains("production"))
    }

    @Test("a URL is sent as it was given, without the whitespace around it", .needsPython) func url() throws {
        let region = try LoopbackRegion(store.directory.appending("region"))
        try store.run("append", "--region", "eu", input: ToolStore.lines(1...1))
        let target = "/200?sig=ab%2Bcd%3D&tags[]=eu&path=/a"
        for ending in [" # the old one", "\u{200B}", "\tx"] {
            #expect(
                try store.run("replay", "--region", "eu", "--once", "--post", region.address + "/200" + ending).status
                    == 64
            )
        }
        #expect(
            try store.run("replay", "--region", "eu", "--once", "--post", " \(region.address)\(target)\r").status == 0
        )
        #expect(try region.requests().map { $0["path"] as? String } == [target])
    }

    @Test("base64 and hexadecimal digits can have line breaks") func wrapped() throws {
        let value = Data(0...200)
        let base64 = value.base64EncodedString(options: .lineLength76Characters) + "\n"
        let hex = value.map { String(format: $0 % 30 == 29 ? "%02x\n" : "%02x", $0) }.joined()
        let input = try JSONSerialization.data(withJSONObject: [
            ["key": "a", "valueBase64": base64], ["key": "b", "valueHex": hex],
        ])
        try store.run("append", "--region", "eu", input: String(decoding: input, as: UTF8.self))
        let values = try store.run("records", "--values", "base64").lines.map {
            try object($0)?["valueBase64"] as? String
        }
        #expect(values == [value.base64EncodedString(), value.base64EncodedString()])
    }

    @Test("the sizes and durations of init take units") func units() throws {
        let made = try ToolStore("--limit-bytes", "10GiB", "--suspect-after-ms", "2min")
        #expect(try made.run("region limits", "eu").output.contains("\(10 << 30)"))
        #expect(try made.run("info").output.contains(#""suspectAfterMs":120000"#))
    }

    @Test("a dump loads after another JSON program has rewritten it, but not after a change", arguments: [true, false])
    func dump(reorders: Bool) throws {
        let lines = #"{"key":"caf\u00e9/\u007f","valueBase64":"////"}"# + "\n" + #"{"key":"plain","value":"v"}"#
        try store.run("append", "--region", "eu", input: lines)
        let rewritten = try store.run("dump").lines.map { line in
            guard reorders else { return line.replacing("/", with: #"\/"#).replacing("\u{e9}", with: #"\u00e9"#) }
            let sorted = try JSONSerialization.data(
                withJSONObject: try #require(try object(line)),
                options: .sortedKeys
            )
            return String(decoding: sorted, as: UTF8.self).replacing(#"":"#, with: #"": "#)
        }.joined(separator: "\r\n")
        let copy = store.directory.appending("copy")
        #expect(try Tool.run(["load", copy], input: rewritten.replacing("plain", with: "other")).status == 65)
        let loaded = try Tool.run(["load", copy], input: rewritten)
        try #require(loaded.status == 0, "\(loaded.errorOutput)")
        #expect(try ToolStore.regionDigests(copy) == ToolStore.regionDigests(store.path))
    }

    @Test("the advice for a full queue is a sentence with the tool's commands") func advice() throws {
        try store.run("region limits", "eu", "--entries", "3")
        let outcome = try store.run(
            "append",
            "--region",
            "eu",
            "--batch",
            "2",
            input: String(repeating: #"{"key":"k","value":""}"# + "\n", count: 4)
        )
        #expect(
            outcome.errorOutput.contains("from line 3 on. Wait until")
                && outcome.errorOutput.contains("'holdfast region limits'")
        )
    }
}
