#if Etcd
import Foundation
import HoldfastTesting
import TestSupport
import Testing

@Suite(
    "The status page in a browser",
    .timeout(minutes: 10),
    .withServers,
    .integration(needs: "etcd, Chromium and Python's selenium")
) struct StatusPageTests {
    /// The output of `browser.py`.
    private struct Seen: Decodable {
        struct View: Decodable {
            var text: String
            var primary: String
            var tags: Set<String>
            var fits: Bool
            var isDark: Bool
            var hasForeignFiles: Bool
        }

        /// The text before the token was typed.
        var before: String
        var views: [View]
        var copied: String
        var errors: [String]
    }

    @Test(
        "it shows the lead, the queues and the problems as text, on a desktop and on a dark phone",
        arguments: [false, true]
    )
    func page(hasTokens: Bool) async throws {
        let (etcd, directory, receiver) = (try await EtcdCluster(), try TemporaryDirectory(), try Receiver())
        let (reader, operate) = (String(repeating: "r", count: 16), String(repeating: "o", count: 16))
        try "read \(reader)\noperate \(operate)\n".write(
            toFile: directory.appending("tokens"),
            atomically: true,
            encoding: .utf8
        )
        // The names of regions cannot have markup, but they can be long, or mean something to JavaScript.
        let (long, markup) = (String(repeating: "W", count: 63), #"<img src=x onerror="alert(1)"></p><b>"#)
        let options =
            (hasTokens ? ["--http-tokens", directory.appending("tokens")] : []) + [
                "--region", "__proto__=http://127.0.0.1:\(receiver.port)/",
            ]
        let node = Node("toString", port: try LoopbackPort.free(), in: directory.path, etcd.endpoints, options)
        try node.start()
        defer { node.end(by: SIGKILL) }
        let url = "http://127.0.0.1:\(node.port)"
        func ask(_ path: String, _ words: String...) async throws -> String {
            let words = ["curl", "-sf", "-H", "Authorization: Bearer \(operate)", url + path] + words
            return try await Tool.runBeside(words, program: "/usr/bin/env").output
        }
        let deployment =
            #"{"local":"constructor","regions":["constructor","__proto__","\#(long)"],"suspectAfterMs":3600000}"#
        try await until { try await !ask("/configure", "-d", deployment).isEmpty }
        _ = try await ask("/pause?region=\(long)", "-X", "POST", "-G", "--data-urlencode", "reason=\(markup)")
        _ = try await ask("/append?region=__proto__&region=\(long)", "-d", #"{"key":"bad","value":"v"}"#)
        try await until { try await ask("/overview").contains("refuses position 1") }

        let words = [
            Tool.python, Tool.source("Tests/EtcdTests/Cluster/browser.py").path, url + "/", hasTokens ? reader : "",
        ]
        let outcome = try await Tool.runBeside(words, program: "/usr/bin/env")
        try #require(outcome.status == 0, "\(outcome.errorOutput)")
        let seen = try JSONDecoder().decode(Seen.self, from: Data(outcome.output.utf8))
        #expect(seen.errors == [] && !seen.before.contains("constructor"))
        #expect(seen.views.map(\.isDark) == [false, true])
        for view in seen.views {
            #expect(view.primary == "constructor" && view.fits && !view.hasForeignFiles)
            #expect(view.tags.contains("polyline") && view.tags.isDisjoint(with: ["img", "b"]))
            for text in [
                "Paused: \(markup)", "toString", long, "1 write queued", "Length 1", "Delivery is failing (refused",
                "failed send",
            ] {
                #expect(view.text.contains(text), "\(view.text)")
            }
        }
        // Only a command that runs as it is can be copied, and it does what the page says.
        #expect(seen.copied.isEmpty == hasTokens)
        guard !hasTokens else { return }
        #expect(seen.copied.hasPrefix("curl ") && seen.copied.contains("\(url)/replay?region=__proto__"))
        #expect(
            try await Tool.runBeside(["-c", seen.copied], program: "/bin/sh").output.contains(#""exhausted":"parkKey""#)
        )
    }
}
#endif
