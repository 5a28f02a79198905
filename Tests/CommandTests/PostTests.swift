import Foundation
import HoldfastTesting
import TestSupport
import Testing

@Suite("holdfast replay --post", .throttled, .needsPython) struct PostTests {
    private let receiver: CommandReceiver
    private let region: LoopbackRegion

    init() throws {
        receiver = try CommandReceiver(1...5)
        region = try LoopbackRegion(receiver.path)
    }

    private func post(_ path: String, _ options: String..., headers: String = "") throws -> Tool.Outcome {
        try Tool.run(
            ["replay", receiver.store.path, "--region", "eu", "--once", "--post", region.address + path] + options,
            environment: ["HOLDFAST_HEADERS": headers]
        )
    }

    private func queue() throws -> (entries: Int?, dead: Int?, isPaused: Bool?) {
        let queue = try receiver.store.statistics("eu")
        return (queue["entries"] as? Int, queue["dead"] as? Int, queue["paused"] as? Bool)
    }

    @Test(
        "replay --post treats any 2xx status as a delivery, and describes its content in lines and headers",
        arguments: Rounds.quarter([200, 202, 204])
    )
    func delivered(status: Int) throws {
        let outcome = try post("/\(status)", headers: "Authorization: Bearer secret\nX-Trace: 7\n")
        #expect(outcome.status == 0, "\(outcome.errorOutput)")
        #expect(try region.sequences() == Array(1...5))
        #expect(try queue().entries == 0)
        let request = try #require(try region.requests().first)
        let headers = try #require(request["headers"] as? [String: String])
        #expect(request["method"] as? String == "POST")
        #expect(headers["content-type"] == "application/jsonl")
        #expect((headers["holdfast-epoch"], headers["holdfast-attempt"], headers["holdfast-member"]) == ("1", "1", nil))
        #expect((headers["authorization"], headers["x-trace"]) == ("Bearer secret", "7"))
        #expect(!outcome.errorOutput.contains("secret"))
    }

    @Test(
        "replay --post follows no redirect, names the new address, and blames no write",
        arguments: Rounds.quarter([301, 302, 303, 307, 308])
    )
    func redirected(status: Int) throws {
        try receiver.store.run("region replay", "eu", "--attempts-max", "1", "--exhausted", "park")
        let outcome = try post("/\(status)", "--give-up-after", "1s")
        #expect(outcome.status == 75)
        #expect(
            outcome.errorOutput.contains("answered \(status)")
                && outcome.errorOutput.contains("\(region.address)/200."),
            "\(outcome.errorOutput)"
        )
        #expect(try region.requests().allSatisfy { $0["path"] as? String == "/\(status)" })
        #expect(try queue() == (5, 0, false))
        // Only the address must be corrected.
        #expect(try post("/200").status == 0)
        #expect(try region.sequences() == Array(1...5))
    }

    @Test(
        "replay --post tries again if the region cannot be reached or is overloaded",
        arguments: Rounds.sample(
            ["408", "429", "503", "521", "530", "nothing", "garbage", "broken", "silent"],
            step: 2
        )
    )
    func unreachable(path: String) throws {
        try receiver.store.run(
            "region replay",
            "eu",
            "--attempts-max",
            "1",
            "--exhausted",
            "park",
            "--timeout",
            "100ms"
        )
        let outcome = try post("/\(path)", "--give-up-after", "500ms")
        #expect(outcome.status == 75, "\(outcome.errorOutput)")
        #expect(outcome.errorOutput.contains("Could not be reached: "), "\(outcome.errorOutput)")
        #expect(try queue() == (5, 0, false))
    }

    @Test(
        "replay --post treats any other answer as a refusal",
        arguments: Rounds.quarter(["400", "422", "500"])
    )
    func refused(path: String) throws {
        try receiver.store.run(
            "region replay",
            "eu",
            "--attempts-max",
            "1",
            "--exhausted",
            "halt",
            "--batch-entries",
            "1"
        )
        let outcome = try post("/\(path)")
        #expect(
            outcome.status == 1 && outcome.errorOutput.contains("is paused: position 1 was refused 1 times"),
            "\(outcome.errorOutput)"
        )
        #expect(outcome.errorOutput.contains("/\(path) answered "), "\(outcome.errorOutput)")
        #expect(try queue() == (5, 0, true))
    }

    @Test(
        "replay --post blames no write for the credentials or the path, and names the cause",
        arguments: Rounds.quarter([("401", "credentials"), ("digest", "credentials"), ("404", "check the path")])
    )
    func misconfigured(path: String, cause: String) throws {
        try receiver.store.run("region replay", "eu", "--attempts-max", "1", "--exhausted", "park")
        let outcome = try post("/\(path)", "--give-up-after", "1s")
        #expect(outcome.status == 75 && outcome.errorOutput.contains(cause), "\(outcome.errorOutput)")
        #expect(try queue() == (5, 0, false))
    }

    @Test("a region owes replay --post its receipts until --receipts is given alone") func receipts() throws {
        try region.respond(#"{"Holdfast-Applied":"RECEIPT"}"#)
        #expect(try post("/scripted").status == 0)
        try receiver.store.run("region replay", "--region", "eu", "--receipts", "auto", "--rate", "1000")
        try receiver.store.run("append", "--region", "eu", input: ToolStore.lines(6...6))
        let refused = try post("/200", "--give-up-after", "1s")
        #expect(refused.status == 75 && refused.errorOutput.contains("--receipts auto"), "\(refused.errorOutput)")
        try receiver.store.run("region replay", "--region", "eu", "--receipts", "auto")
        #expect(try post("/200", "--give-up-after", "1min").status == 0)
    }

    @Test("replay --post waits for as long as the region's answer asks") func retryAfter() throws {
        let outcome = try post("/once", "--format", "json", "--verbose")
        #expect(outcome.status == 0, "\(outcome.errorOutput)")
        #expect(try region.sequences() == Array(1...5))
        // Without that request the next attempt would come within 5 ms.
        let marker = try FileManager.default.attributesOfItem(atPath: receiver.path + "/tried")
        let received = try FileManager.default.attributesOfItem(atPath: receiver.path + "/received")
        let times = [marker, received].compactMap { $0[.modificationDate] as? Date }
        #expect(times.count == 2 && times[1].timeIntervalSince(times[0]) > 0.9)
    }

    @Test("replay --post reads only as much of an answer as it needs") func endless() throws {
        let outcome = try post("/endless")
        #expect(outcome.status == 0, "\(outcome.errorOutput)")
        #expect(try region.sequences() == Array(1...5))
    }

    @Test("replay --post uses the proxies of the environment, and an open tunnel is no delivery") func proxies() throws
    {
        try receiver.store.run("region replay", "eu", "--timeout", "1s")
        let arguments = ["replay", receiver.store.path, "--region", "eu", "--once", "--post"]
        let proxies = ["http_proxy": region.address, "https_proxy": region.address, "no_proxy": "", "NO_PROXY": ""]
        // The region is the proxy for itself.
        let secure = region.address.replacing("http:", with: "https:")
        let tunnel = try Tool.run(arguments + [secure + "/200", "--give-up-after", "2s"], environment: proxies)
        #expect(tunnel.status == 75, "\(tunnel.errorOutput)")
        #expect(try queue().entries == 5)
        #expect(try Tool.run(arguments + [region.address + "/200"], environment: proxies).status == 0)
        #expect(try region.requests().contains { $0["method"] as? String == "CONNECT" })
        #expect(try region.requests().contains { $0["path"] as? String == region.address + "/200" })
    }

    @Test("replay --post reads the file of headers again for each batch, and never prints a token")
    func token() throws {
        let file = receiver.path + "/token"
        try Data("Authorization: Bearer secret\n".utf8).write(to: URL(fileURLWithPath: file))
        let outcome = try post("/token", "--headers", file, "--verbose")
        #expect(outcome.status == 0 && !outcome.errorOutput.contains("secret"), "\(outcome.errorOutput)")
        try Data("Authorization Bearer secret\n".utf8).write(to: URL(fileURLWithPath: file))
        let bad = try post("/token", "--headers", file)
        #expect(
            bad.status == 64 && bad.errorOutput.contains("Line 1 of ") && !bad.errorOutput.contains("secret"),
            "\(bad.errorOutput)"
        )
        #expect(try post("/token", "--headers", file + "-nope").status == 66)
    }

    @Test("replay --post sends the given content type, joins repeated headers, and names those that it sets itself")
    func headers() throws {
        let file = receiver.path + "/headers"
        let text = "Content-Type: application/json\nX-Tag: a\nx-tag: b\nHoldfast-Epoch: 7\n"
        try Data(text.utf8).write(to: URL(fileURLWithPath: file))
        let outcome = try post("/typed", "--headers", file, headers: "content-type: text/plain\n")
        #expect(outcome.status == 0, "\(outcome.errorOutput)")
        #expect(
            outcome.errorOutput.contains("'Holdfast-Epoch'"),
            "\(outcome.errorOutput)"
        )
        #expect(!outcome.errorOutput.contains("Content-Type"), "\(outcome.errorOutput)")
        let headers = try #require(try region.requests().first?["headers"] as? [String: String])
        #expect((headers["x-tag"], headers["holdfast-epoch"]) == ("a, b", "1"))
    }

    @Test("replay --post refuses an address that it cannot use, and never prints a password") func addresses() throws {
        for address in [
            "127.0.0.1/writes", "ftp://127.0.0.1/", "http:///writes", "file:///etc", "", "https://u:secret@127.0.0.1/",
        ] {
            let arguments = ["replay", receiver.store.path, "--region", "eu", "--once", "--post", address]
            let outcome = try Tool.run(arguments)
            #expect(
                outcome.status == 64 && outcome.errorOutput.contains("--post"),
                "'\(address)': \(outcome.errorOutput)"
            )
            #expect(!outcome.errorOutput.contains("secret"), "\(outcome.errorOutput)")
        }
        #expect(try queue().entries == 5)
        #expect(try post("/200", "--exec", "true").status == 64)
        #expect(try post("/200", "--unreachable-exit", "curl").status == 64)
    }
}
