#if Etcd
import Foundation
import HoldfastTesting
import Platform
import RegionFailover
import TestSupport
import Testing

@Suite("The HTTP server of a replica", .serialized, .timeout(minutes: 5), .exclusive, .integration(needs: "etcd"))
struct ServerTests {
    private static let deployment = #"{"local":"us","regions":["us","eu"],"suspectAfterMs":3600000}"#
    private static let fields = "Host: 127.0.0.1\r\n"

    private static func write(_ sequence: Int) -> String {
        #"{"origin":"us","incarnation":1,"sequence":\#(sequence),"key":"k","value":"v"}"# + "\n"
    }

    private static func statuses(_ answers: String) -> [String] {
        answers.matches(of: /HTTP\/1.[01] ([0-9]+)/).map { String($0.output.1) }
    }

    private func entries(_ cluster: NodeCluster) async throws -> UInt64? {
        let state = try await cluster.ask(0, "GET", "/state").decode(StateReply.self)
        return state.regions.first { $0.region.region == "eu" }?.entries
    }

    private func conversation(
        _ cluster: NodeCluster,
        _ body: @escaping @Sendable (Conversation) -> String
    ) async throws -> String {
        try #require(await Conversation.hold(cluster.nodes[0].port, body))
    }

    @Test("a replica ends with exit code 0 while connections arrive, and while a request waits") func ending()
        async throws
    {
        let cluster = try await NodeCluster(members: 1, replicas: 1)
        try await cluster.ask(0, "POST", "/configure", Self.deployment)
        let node = cluster.nodes[0]
        for _ in 0..<12 {
            let waiting = try #require(Conversation(node.port))
            waiting.say("GET /lead?after=9 HTTP/1.1\r\n\(Self.fields)\r\n")
            // The stopped process finds the signal and the connections at the same moment.
            node.signal(SIGSTOP)
            let connections = (0..<100).map { _ in Conversation(node.port) }
            node.signal(SIGTERM)
            #expect(try await beside { node.end(by: SIGCONT) } == .exited(0), "\(node.log.suffix(2000))")
            withExtendedLifetime((waiting, connections)) {}
            try node.start()
            try await cluster.waitUntilReady()
        }
    }

    @Test("an invalid name is refused before anything is created") func name() async throws {
        let directory = try TemporaryDirectory()
        let words = [directory.appending("r"), "--name", "r 1", "--etcd", "127.0.0.1:\(try LoopbackPort.free())"]
        let outcome = try await Tool.runBeside(words, program: Tool.path("holdfast-node"))
        #expect(
            outcome.status == 64 && outcome.errorOutput.contains("--name")
                && !FileSystem.exists(directory.appending("r"))
        )
    }

    @Test("a key for etcd without its certificate is refused, so that nothing is sent unencrypted")
    func keyAlone() async throws {
        let directory = try TemporaryDirectory()
        let words = [directory.appending("r"), "--name", "r1", "--etcd", "127.0.0.1:\(try LoopbackPort.free())"]
        let key = ["--key", directory.appending("key.pem"), "--listen", "127.0.0.1:\(try LoopbackPort.free())"]
        // A node that accepts the options waits for etcd without end.
        let outcome = try await Tool.runBeside(
            ["20", Tool.path("holdfast-node")] + words + key,
            program: "/usr/bin/timeout"
        )
        #expect(outcome.status != 0 && outcome.errorOutput.contains("give both or neither"), "\(outcome.errorOutput)")
    }

    @Test("a client may use HTTP/1.0, send several requests at once, close its side, or name the whole address")
    func clients() async throws {
        let cluster = try await NodeCluster(members: 1, replicas: 1)
        try await cluster.ask(0, "POST", "/configure", Self.deployment)
        // Such a client reads until the connection ends.
        let old = try await conversation(cluster) { conversation in
            conversation.say("GET /live HTTP/1.0\r\n\r\n")
            return String(decoding: conversation.hear(), as: UTF8.self)
        }
        #expect(old.hasPrefix("HTTP/1.0 200 ") && old.hasSuffix("}\n"), "\(old)")
        let several = try await conversation(cluster) { conversation in
            let body = Self.write(1)
            conversation.say(
                "POST /append?region=eu HTTP/1.1\r\n\(Self.fields)Content-Length: \(body.utf8.count)\r\n\r\n\(body)"
                    + "GET /batches?region=eu HTTP/1.1\r\n\(Self.fields)\r\nGET /nothing HTTP/1.1\r\n\(Self.fields)\r\n"
            )
            conversation.finish()
            return String(decoding: conversation.hear(), as: UTF8.self)
        }
        #expect(Self.statuses(several) == ["200", "200", "400"], "\(several)")
        #expect(several.contains(#""position":1"#))
        let whole = try await conversation(cluster) { conversation in
            conversation.say(
                "GET http://127.0.0.1/state?consistency=local HTTP/1.1\r\n\(Self.fields)Connection: close\r\n\r\n"
            )
            return String(decoding: conversation.hear(), as: UTF8.self)
        }
        #expect(whole.contains(#""actingPrimary":"us""#), "\(whole)")
    }

    @Test("a client that expects to be asked for its body is asked, unless the body is refused")
    func expectation() async throws {
        let cluster = try await NodeCluster(members: 1, replicas: 1)
        try await cluster.ask(0, "POST", "/configure", Self.deployment)
        let head = "POST /append?region=eu HTTP/1.1\r\n\(Self.fields)Expect: 100-continue\r\nContent-Length: "
        let taken = try await conversation(cluster) { conversation in
            conversation.say(head + "\(Self.write(1).utf8.count)\r\n\r\n")
            guard conversation.hear("\r\n\r\n").hasPrefix("HTTP/1.1 100 ") else { return "not asked" }
            conversation.say(Self.write(1))
            return conversation.hear("}]\n")
        }
        #expect(taken.contains(#""accepted":1"#), "\(taken)")
        let refused = try await conversation(cluster) { conversation in
            conversation.say(head + "100663297\r\n\r\n")
            return String(decoding: conversation.hear(), as: UTF8.self)
        }
        #expect(Self.statuses(refused) == ["413"], "\(refused)")
    }

    @Test("a body above 96 MiB gets 413, however the client sends it") func large() async throws {
        let cluster = try await NodeCluster(members: 1, replicas: 1)
        try await cluster.ask(0, "POST", "/configure", Self.deployment)
        let directory = try TemporaryDirectory()
        let file = directory.appending("body")
        try Data().write(to: URL(fileURLWithPath: file))
        try FileHandle(forWritingTo: URL(fileURLWithPath: file)).truncate(atOffset: 96 << 20 + 1)
        for fields in [["-H", "Expect:"], ["-H", "Transfer-Encoding: chunked"]] {
            let answer = try await Curl.ask(
                fields + ["--data-binary", "@\(file)", "http://127.0.0.1:\(cluster.nodes[0].port)/append?region=eu"]
            )
            #expect(answer.status == 413 && answer.text.contains("100663296 bytes"), "\(fields): \(answer)")
        }
    }

    @Test("a body that ends early changes nothing") func cutOff() async throws {
        let cluster = try await NodeCluster(members: 1, replicas: 1)
        try await cluster.ask(0, "POST", "/configure", Self.deployment)
        let body = Self.write(1)
        let size = String(body.utf8.count, radix: 16)
        for field in [
            "Content-Length: \(body.utf8.count + 1)\r\n\r\n\(body)",
            "Transfer-Encoding: chunked\r\n\r\n\(size)\r\n\(body)\r\n",
        ] {
            for isHalf in [true, false] {
                let said = try await conversation(cluster) { conversation in
                    conversation.say("POST /append?region=eu HTTP/1.1\r\n\(Self.fields)\(field)")
                    guard isHalf else { return "" }
                    conversation.finish()
                    return String(decoding: conversation.hear(), as: UTF8.self)
                }
                #expect(!said.contains("accepted"), "\(said)")
            }
        }
        try await cluster.ask(0, "POST", "/append?region=eu", Self.write(2))
        #expect(try await entries(cluster) == 1)
    }

    @Test("each refusal of a limit names it, and the replica goes on") func limits() async throws {
        let limits = ["--http-connections", "3", "--http-bodies", "5000", "--http-stall", "1"]
        let cluster = try await NodeCluster(members: 1, replicas: 1, limits)
        try await cluster.ask(0, "POST", "/configure", Self.deployment)
        let port = cluster.nodes[0].port
        let large = await NodeClient.ask(port, "POST", "/append?region=eu", String(repeating: " ", count: 5001))
        #expect(large?.status == 503 && large?.code == "overloaded")
        #expect(large.map { String(decoding: $0.body, as: UTF8.self) }?.contains("5000 bytes") == true)
        for part in ["GET /li", "POST /append?region=eu HTTP/1.1\r\n\(Self.fields)Content-Length: 99\r\n\r\n{"] {
            let stalled = try await conversation(cluster) { conversation in
                conversation.say(part)
                return String(decoding: conversation.hear(), as: UTF8.self)
            }
            #expect(Self.statuses(stalled) == ["408"] && stalled.contains("--http-stall"), "\(stalled)")
        }
        let refused = try await conversation(cluster) { first in
            // The node may still count connections that have just ended.
            var kept = [first]
            while kept.count < 4, let next = Conversation(port) {
                next.say("GET /live HTTP/1.1\r\n\(Self.fields)\r\n")
                let answer = next.hear("}\n")
                guard answer.hasPrefix("HTTP/1.1 200") else { return answer }
                kept.append(next)
            }
            return "\(kept.count) connections"
        }
        #expect(refused.hasPrefix("HTTP/1.1 503 ") && refused.contains("--http-connections"), "\(refused)")
        try await cluster.waitUntilReady()
        try await cluster.ask(0, "POST", "/append?region=eu", Self.write(1))
        #expect(try await entries(cluster) == 1)
    }

    @Test("a web page cannot make a browser send commands to a replica on this machine") func pages() async throws {
        let cluster = try await NodeCluster(members: 1, replicas: 1)
        try await cluster.ask(0, "POST", "/configure", Self.deployment)
        let port = cluster.nodes[0].port
        func fail(_ fields: String...) async throws -> Int {
            let path = "http://127.0.0.1:\(port)/fail?region=us&epoch=9"
            return try await Curl.ask(fields.flatMap { ["-H", $0] } + ["-d", "", path]).status
        }
        // The epoch is wrong, so a request that is let in gets 409.
        for origin in ["http://page.example", "null", "http://127.0.0.1:1", "http://127.0.0.1.page.example:\(port)"] {
            #expect(try await fail("Origin: \(origin)") == 403, "\(origin)")
        }
        // The owner of a page can let its name lead to this machine.
        #expect(try await fail("Host: page.example:\(port)", "Origin: http://page.example:\(port)") == 403)
        #expect(try await fail("Host: page.example:\(port)") == 403)
        #expect(try await fail("Host: localhost.page.example") == 403)
        #expect(try await fail("Origin: http://127.0.0.1:\(port)") == 409)
        for host in ["127.0.0.1", "[::1]:\(port)", "localhost:\(port)", ProcessInfo.processInfo.hostName] {
            #expect(try await fail("Host: \(host)") == 409, "\(host)")
        }
    }
}
#endif
