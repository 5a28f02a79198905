import Foundation
import Holdfast
import HoldfastPlatform
import HoldfastTesting
import HoldfastTextFormats
import TestSupport
import Testing

@testable import HoldfastCore

@Suite("The control socket", .timeout(minutes: 10), .throttled) struct ControlSocketTests {
    private static func append(_ sequence: Int, value: String = "v") -> String {
        #"append {"regions":["eu"]}"# + "\n"
            + #"{"origin":"us","incarnation":1,"sequence":\#(sequence),"key":"k","value":"\#(value)"}"#
    }

    private static func code(_ answer: String?) -> String? {
        guard let answer, answer.hasPrefix("error ") else { return answer.map { String($0.prefix(2)) } }
        return try? object(String(answer.dropFirst(6)))?["code"] as? String
    }

    @Test("the socket has the mode of the data file, also at a long path, and goes with its controller")
    func file() async throws {
        let directory = try TemporaryDirectory()
        let path = directory.appending(String(repeating: "long", count: 40))
        let configuration = FailoverConfiguration(local: "us", regions: ["us", "eu"])
        var options = StoreOptions.small
        options.listens = false
        let first = try await RegionFailoverController.create(at: path, configuration: configuration, options: options)
        #expect(!FileSystem.exists(path + "/control.sock"))
        await first.close()
        try FileManager.default.setAttributes([.posixPermissions: 0o664], ofItemAtPath: path + "/data.mdb")
        // A killed process leaves such a socket.
        _ = try UnixSocket(listeningAt: path + "/control.sock", beside: path + "/LOCK")
        let controller = try await RegionFailoverController.open(at: path, options: .small)
        #expect(
            try FileManager.default.attributesOfItem(atPath: path + "/control.sock")[.posixPermissions] as? Int == 0o664
        )
        #expect(try await beside { Self.code(try SocketClient(path).ask(Self.append(1))) } == "ok")
        #expect(try await controller.pendingCount(for: "eu") == 1)
        await controller.close()
        #expect(!FileSystem.exists(path + "/control.sock"))
    }

    @Test("a controller that cannot listen says why, and works") func taken() async throws {
        let deployment = try await Deployment(["us", "eu"])
        await deployment.controller.close()
        try Data("mine".utf8).write(to: URL(fileURLWithPath: deployment.path + "/control.sock"))
        let log = LogLines()
        let controller = try await RegionFailoverController.open(at: deployment.path, options: log.options)
        try await controller.append(key: "k", value: "v", to: "eu")
        await controller.close()
        #expect(log.count("The store has no control socket") == 1)
        #expect(try String(contentsOfFile: deployment.path + "/control.sock", encoding: .utf8) == "mine")
    }

    @Test("a deleted socket is created again") func deleted() async throws {
        let deployment = try await Deployment(["us", "eu"])
        try FileSystem.remove(deployment.path + "/control.sock")
        let outcome = try await Tool.runBeside(["region", "pause", deployment.path, "eu", "--wait", "1min"])
        #expect(outcome.status == 0, "\(outcome.errorOutput)")
        await deployment.controller.close()
    }

    @Test("64 busy clients keep another client out, but not the tool") func busy() async throws {
        let deployment = try await Deployment(["us", "eu"])
        let path = deployment.path
        try await beside {
            let clients = try (0..<64).map { _ in
                let client = try SocketClient(path, greets: false)
                // Both requests arrive together, so the client is never idle.
                let requests = [#"hello {"version":1}"#, #"lead {"after":1,"waitMs":60000}"#]
                client.send(requests.flatMap(SocketClient.framed))
                try #require(Self.code(client.answer()) == "ok")
                return client
            }
            #expect(Self.code(try SocketClient(path, greets: false).ask(#"hello {"version":1}"#)) == "overloaded")
            #expect(try Tool.run(["region", "pause", path, "eu", "--wait", "0s"]).status == 0)
            withExtendedLifetime(clients) {}
        }
        await deployment.controller.close()
    }

    @Test("clients that stall, send garbage or announce 4 GiB hold up no other one") func hostile() async throws {
        let deployment = try await Deployment(["us", "eu"])
        let path = deployment.path
        try await beside {
            let endless = try SocketClient(path)
            endless.send([0xFF, 0xFF, 0xFF, 0xFF])
            #expect(Self.code(endless.answer()) == "tooLarge" && endless.answer() == nil)
            let rude = try SocketClient(path, greets: false)
            #expect(Self.code(rude.ask("health {}")) == "malformedRequest" && rude.answer() == nil)
            var random = SplitMix64(seed: 40)
            let noisy = try SocketClient(path)
            for length in 0..<200 {
                noisy.send(
                    [0, 0, 0, UInt8(length)] + (0..<length).map { _ in UInt8.random(in: 0...255, using: &random) }
                )
                #expect(Self.code(noisy.answer()) == "malformedRequest")
            }
            // More than the service takes, each with the beginning of a request of 100 MiB.
            let stalled = try (0..<80).map { _ in try SocketClient(path, greets: false) }
            for client in stalled { client.send([0x06, 0x40, 0, 0, 0x61]) }
            var answer: String?
            while answer == nil { answer = (try? SocketClient(path))?.ask(Self.append(1)) }
            #expect(Self.code(answer) == "ok")
            // The client that has made room knows that nothing was done.
            #expect(Self.code(noisy.answer()) == "closed")
            withExtendedLifetime(stalled) {}
        }
        #expect(try await deployment.controller.pendingCount(for: "eu") == 1)
        await deployment.controller.close()
    }

    @Test("the requests of all clients together have a limit") func memory() async throws {
        let deployment = try await Deployment(["us", "eu"])
        let path = deployment.path
        try await beside {
            let clients = try (0..<3).map { _ in try SocketClient(path) }
            for client in clients { client.send([0x07, 0, 0, 0]) }
            // In turns, so that none of them stalls.
            let part = [UInt8](repeating: 0x61, count: 1 << 20)
            let refused = try #require((0..<300).first { !clients[$0 % 3].send(part) })
            #expect(refused >= 255 && Self.code(clients[refused % 3].answer()) == "overloaded")
            #expect(Self.code(try SocketClient(path).ask(Self.append(1))) == "ok")
        }
        await deployment.controller.close()
    }

    @Test("a request, a member, a version or a store that the service does not know is refused by its name")
    func unknown() async throws {
        let deployment = try await Deployment(["us", "eu"])
        let path = deployment.path
        try await beside {
            let cases = [
                (#"lower-version {}"#, "unknownCommand", "'lower-version'"),
                (#"pause {"region":"eu","epcoh":1}"#, "unknownCommand", "epcoh"),
                (#"hello {"version":2}"#, "unknownCommand", "version 2"),
                (#"hello {"version":1,"store":"other"}"#, "notFound", "another one"),
                (#"pause {"region":7}"#, "malformedRequest", "region"),
                (#"take {"region":"eu","queue":2,"through":18446744073709551615}"#, "positionOutOfRange", "position"),
                (
                    #"append {"regions":["eu"]}"# + "\n{\"key\":\"k\",\"value\":\"v\"}\n{}", "malformedRequest",
                    "write 1"
                ),
            ]
            for (request, code, name) in cases {
                let answer = try SocketClient(path).ask(request)
                #expect(Self.code(answer) == code && answer?.contains(name) == true, "\(request): \(answer ?? "")")
            }
        }
        #expect(try await deployment.controller.statistics().allSatisfy { !$0.isPaused && $0.accepted == 0 })
        await deployment.controller.close()
    }

    @Test("a service that closes answers each request that it has begun, and executes no other") func closing()
        async throws
    {
        let deployment = try await Deployment(["us", "eu"])
        let (path, controller) = (deployment.path, deployment.controller)
        let answered = try await withThrowingTaskGroup(of: Int.self) { group in
            for number in 0..<8 {
                let client = try await beside { try SocketClient(path) }
                group.addTask {
                    try await beside {
                        var count = 0
                        while true {
                            let code = Self.code(client.ask(Self.append(number * 1_000_000 + count + 1)))
                            guard code == "ok" else {
                                #expect(code == "closed")
                                return count
                            }
                            count += 1
                        }
                    }
                }
            }
            try await until { try await controller.pendingCount(for: "eu") >= 200 }
            await controller.close()
            return try await group.reduce(0, +)
        }
        let reopened = try await deployment.reopened()
        #expect(try await reopened.pendingCount(for: "eu") == UInt64(answered))
        await reopened.close()
    }

    @Test("a client gets no batches of a queue that the service sends, unless it interrupts the service")
    func interrupts() async throws {
        let deployment = try await Deployment(["us", "eu"], source: SystemTime())
        let (path, controller, sent) = (deployment.path, deployment.controller, Lock<[UInt64]>([]))
        let service = ReplayService(
            controller,
            sinks: ["eu": { batch in sent.withLock { $0 += batch.entries.map(\.position) } }]
        )
        let running = Task { try await service.run() }
        try await controller.append(key: "k", value: "1", to: "eu")
        try await until { try await controller.pendingCount(for: "eu") == 0 }
        try await beside {
            let client = try SocketClient(path)
            #expect(Self.code(client.ask(#"batch {"region":"eu"}"#)) == "replayerActive")
            #expect(Self.code(client.ask(#"batch {"region":"eu","interrupt":true}"#)) == "ok")
            #expect(
                Self.code(try SocketClient(path).ask(#"batch {"region":"eu","interrupt":true}"#)) == "replayerActive"
            )
            for sequence in 2...41 { #expect(Self.code(client.ask(Self.append(sequence))) == "ok") }
            #expect(client.ask(#"batch {"region":"eu","interrupt":true}"#)?.split(separator: "\n").count == 41)
            #expect(Self.code(client.ask(#"take {"region":"eu","queue":2,"through":40}"#)) == "ok")
        }
        try await until { try await controller.pendingCount(for: "eu") == 0 }
        #expect(sent.withLock { $0 } == [1, 41])
        service.shutDown()
        try await running.value
        await controller.close()
    }

    @Test("each command and each error is the same behind the socket") func messages() throws {
        let place = FailoverCommand.QueuePlace(queue: 3, position: .max)
        let limits = QueueLimits(
            entriesMax: 1,
            bytesMax: 2,
            ageMaxMilliseconds: 3,
            overflow: .dropOldest,
            sharePercent: 4
        )
        let settings = ReplaySettings(
            entriesPerSecondMax: 5,
            bytesPerSecondMax: 6,
            attemptsMax: 7,
            exhaustion: .parkKey
        )
        let commands: [FailoverCommand] = [
            .heartbeat("a"), .demoteAndPromote("a", ifEpoch: 2),
            .replacePrimary("a", with: "b", force: true, ifEpoch: nil),
            .switchover("a", ifEpoch: 3), .readmit("a", maximumPending: 4, force: true, ifEpoch: 5),
            .pause("a", reason: "\"\n\u{0}é", until: Timestamp(milliseconds: -6)), .resume("a", until: nil),
            .clearResync("a"), .wal(.skip("a")),
            .acknowledge("a", through: 7, batch: SentBatch(queue: 1, entries: 2, goneBefore: 3), ifEpoch: 8),
            .setLease(5), .setLease(nil), .take("a", through: place), .dropExcess("a"), .setLimits("a", limits),
            .setLimits("a", .unlimited),
            .setTotalLimits(TotalLimits(entriesMax: 1, bytesMax: 2)), .setReplaySettings("a", settings),
            .setAttempts("a", at: place, 9), .retryDead("a", .key([0xFF, 10]), below: .max),
            .retryDead("a", .all, below: .max), .retryChecked(.all, OrderCheck("a", queue: 1, through: 2)),
            .recordOvertaking("a", through: 5, ifHead: place),
            .park("a", ParkedEntries(queue: 1, positions: 2...3, cause: .key, attempts: 4, reason: "no")),
            .dropDead("a", .positions([1, .max]), below: .max),
        ]
        for command in commands {
            let message = try ControlMessage(decoding: try #require(ControlMessage(command)).encoded().dropFirst(4))
            #expect(try FailoverCommand(message, now: Timestamp(milliseconds: -7)) == command)
            let known = ControlOperation.all[message.kind]?.arguments.map(\.name) ?? []
            #expect(message.members.all.allSatisfy { known.contains($0.0) })
        }
        var error = HoldfastError.full(
            "a",
            limit: .disk,
            "\("None", as: .nothingQueued), \("x", as: .difference(from: 2))"
        )
        (error.role, error.state, error.attempted, error.count, error.index) = (.primary, .suspect, "b", 1, 2)
        (error.neverFits, error.cause, error.reason, error.systemCall) = (true, .damaged, .pages, "c")
        (error.identity, error.floor) = (write(3).identity, write(4).identity)
        let back = try ControlMessage(decoding: ControlMessage(error).encoded().dropFirst(4)).read(HoldfastError.init)
        #expect(back == error && back.text.rendered { "\($1)" } == "nothingQueued, difference(from: 2)")
    }

    @Test("the article names each request with each of its members") func article() throws {
        let text = try String(
            contentsOf: Tool.source("Documentation/API.md"),
            encoding: .utf8
        )
        for (kind, names) in ControlOperation.all.mapValues({ $0.arguments.map(\.name) }) {
            let row = text.split(separator: "\n").first { $0.hasPrefix("| `\(kind)` |") } ?? ""
            #expect(!row.isEmpty && names.allSatisfy { row.contains("`\($0)`") }, "\(kind): \(names)")
        }
    }
}
