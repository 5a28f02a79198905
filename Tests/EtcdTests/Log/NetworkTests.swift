#if Etcd
import EtcdLog
import Glibc
import HoldfastPlatform
import RaftApply
import ReplayStore
import TestSupport
import Testing

extension EtcdCluster {
    /// A relay to a member.
    func relay(to member: Int = 0) throws -> LoopbackScript {
        try .relay(to: UInt16(endpoints[member].split(separator: ":")[1]) ?? 0)
    }
}

@Suite("A bad network on the way to etcd", .timeout(minutes: 5), .withServers, .integration(needs: "etcd"))
struct NetworkTests {
    @Test("if no file descriptor is free, a call fails with the reason, and a later call succeeds")
    func descriptors() async throws {
        let cluster = try await EtcdCluster()
        await #expect(processExitsWith: .success) { [endpoint = cluster.endpoints[0] as String] in
            // The first log starts the threads and opens their files.
            let log = try EtcdLog(EtcdConfiguration(endpoints: [endpoint]))
            _ = try await log.barrier()
            var limits = rlimit(rlim_cur: 100, rlim_max: 100)
            unsafe setrlimit(__rlimit_resource_t(UInt32(RLIMIT_NOFILE.rawValue)), &limits)
            var files: [File] = []
            while let file = try? File("/dev/null", O_RDONLY) { files.append(file) }
            var configuration = EtcdConfiguration(endpoints: [endpoint])
            configuration.callTimeout = .seconds(1)
            let late = try EtcdLog(configuration)
            do {
                _ = try await late.barrier()
                exit(1)
            } catch let error as HoldfastError {
                guard error.code == .logUnavailable else { exit(2) }
            }
            files = []
            _ = try await late.barrier()
        }
    }

    /// The calls have different ages, so some have almost no time left when the network is back.
    ///
    /// They must not end the new connection, on which the others wait.
    @Test("after an outage with many waiting calls the log connects again, and it never opens many connections")
    func outage() async throws {
        let cluster = try await EtcdCluster()
        let relay = try cluster.relay()
        try relay.tell("refuse")
        let log = try cluster.log(endpoints: [relay.endpoint]) { $0.callTimeout = .seconds(2) }
        let isReached = await withTaskGroup(of: Bool.self) { group in
            for _ in 0..<60 {
                group.addTask {
                    for _ in 0..<10 { if await code({ _ = try await log.barrier() }) == nil { return true } }
                    return false
                }
                try? await Task.sleep(for: .milliseconds(33))
            }
            #expect((try? relay.tell("count"))?[1] ?? .max <= 20, "connections in one second of the outage")
            _ = try? relay.tell("delay 0.1")
            _ = try? relay.tell("up")
            return await group.allSatisfy { $0 }
        }
        #expect(isReached)
        #expect(try relay.tell("count")[1] <= 20, "connections in one second after the outage")
        await log.close()
    }

    @Test("a connection that was lost without notice is replaced")
    func lost() async throws {
        let cluster = try await EtcdCluster()
        let relay = try cluster.relay()
        let log = try cluster.log(endpoints: [relay.endpoint])
        var reading = Reading(log, after: 0)
        let first = try await log.propose([1], as: ProposalID(1, 1))
        #expect(try await reading.next() == .entries([LogEntry(index: first, command: [1])]))
        try relay.tell("lose")
        let second = try await log.propose([2], as: ProposalID(1, 2))
        #expect(try await reading.next() == .entries([LogEntry(index: second, command: [2])]))
        await log.close()
    }

    @Test("a server that greets and then ends each connection gets few connections")
    func hangUp() async throws {
        let server = try LoopbackScript.etcd("hang-up")
        let log = try EtcdLog(.of(server, seconds: 3))
        #expect(await code { _ = try await log.barrier() } != nil)
        #expect(try server.tell("count")[0] <= 60)
        await log.close()
    }

    @Test(
        "a slow greeting, an interim answer, or few calls at a time fail no call",
        arguments: ["late 1", "interim", "few"]
    )
    func slow(fault: String) async throws {
        let words = fault.split(separator: " ").map(String.init)
        let server = try words.count == 2 ? LoopbackScript.etcd(words[0], words[1]) : .etcd(words[0])
        try await proposeMany(server)
    }

    /// A call can be the last to get a connection, so all calls together must take less than the timeout of one.
    @Test("a server that ends its connections in an orderly way fails no call", arguments: [1, 3, 20])
    func goAway(calls: UInt64) async throws {
        try await proposeMany(.etcd("goaway", "\(calls)"), perSession: min(2 * calls, 10))
    }

    private func proposeMany(_ server: LoopbackScript, perSession: UInt64 = 10) async throws {
        let log = try EtcdLog(.of(server, seconds: 30))
        let failures = await withTaskGroup(of: HoldfastError.Code?.self) { group in
            for session in 1...20 as ClosedRange<UInt64> {
                group.addTask {
                    await code {
                        for sequence in 1...perSession {
                            _ = try await log.propose([1], as: ProposalID(session, sequence))
                        }
                    }
                }
            }
            return await group.reduce(into: []) { if let code = $1 { $0.append(code) } }
        }
        #expect(failures.isEmpty)
        await log.close()
    }

    @Test("a proposal whose calls were all refused is certainly not in the log")
    func refused() async throws {
        let server = try LoopbackScript.etcd("refuse")
        let log = try EtcdLog(.of(server, seconds: 1))
        // On a busy machine, a call can time out before its refusal arrives. That proposal's outcome is unknown.
        var failure: HoldfastError.Code? = .outcomeUnknown
        for sequence in 1...10 as ClosedRange<UInt64> where failure == .outcomeUnknown {
            failure = await code { _ = try await log.propose([1], as: ProposalID(1, sequence)) }
        }
        #expect(failure == .logUnavailable)
        #expect(try server.tell("count")[1] > 0)
        await log.close()
    }

    @Test("entries that nobody takes stay at the server, and entries that are taken leave no memory behind")
    func flood() async throws {
        let server = try LoopbackScript.etcd("flood", "400")
        let log = try EtcdLog(.of(server, seconds: 30))
        var reading = Reading(log, after: 0)
        _ = try await reading.next()
        // The server has reached the limit once it sends no more.
        var sent = [-1, 0]
        while sent[0] != sent[1] {
            sent = [sent[1], try server.tell("count")[2]]
            try await Task.sleep(for: .milliseconds(200))
        }
        #expect(sent[1] < 64 << 20)
        let before = try residentBytes()
        var taken = 0
        while taken < 390 << 20 {
            guard case .entries(let entries) = try await reading.next() else { throw Unexpected(what: "no entries") }
            taken += entries.reduce(0) { $0 + $1.command.count }
        }
        #expect(try residentBytes() < before + 100 << 20)
        await log.close()
    }

    /// The memory that this process occupies.
    private func residentBytes() throws -> Int {
        let text = String(decoding: try File("/proc/self/statm", O_RDONLY).read(atMost: 4096), as: UTF8.self)
        return (Int(text.split(separator: " ")[1]) ?? 0) * 4096
    }
}

extension EtcdConfiguration {
    /// A log on a server that stands for etcd, whose calls take at most some seconds.
    static func of(_ server: LoopbackScript, seconds: Int) -> Self {
        var configuration = Self(endpoints: [server.endpoint])
        configuration.callTimeout = .seconds(seconds)
        return configuration
    }
}
#endif
