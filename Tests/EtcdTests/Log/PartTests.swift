#if Etcd
@testable import EtcdLog
import GRPCCore
import HoldfastPlatform
import RaftApply
import ReplayStore
import TestSupport
import Testing

@Suite("The parts of a log on etcd", .timeout(minutes: 1), .throttled)
struct PartTests {
    private let endpoint: Endpoint

    init() throws { endpoint = try Endpoint("127.0.0.1:2379", isEncrypted: false) }

    private func failure(_ error: any Error, wasSent: Bool) -> CallFailure {
        CallFailure(error, wasSent: wasSent, to: endpoint)
    }

    @Test("a failure says whether the call was not sent, was refused, or may have been executed")
    func failures() {
        func effect(_ code: RPCError.Code, _ message: String, wasSent: Bool = true) -> CallFailure.Effect {
            failure(RPCError(code: code, message: message), wasSent: wasSent).effect
        }
        // Never given to a connection.
        #expect(effect(.unavailable, "Channel isn't ready", wasSent: false) == .unsent)
        #expect(effect(.deadlineExceeded, "RPC timed out before completing", wasSent: false) == .unsent)
        // Refused before anything was proposed, or refused completely.
        #expect(effect(.invalidArgument, "etcdserver: request is too large") == .refused)
        #expect(effect(.resourceExhausted, "etcdserver: too many requests") == .refused)
        #expect(effect(.permissionDenied, "etcdserver: permission denied") == .refused)
        #expect(effect(.unauthenticated, "etcdserver: invalid auth token") == .refused)
        #expect(effect(.outOfRange, "etcdserver: mvcc: required revision has been compacted") == .refused)
        // Any other call may have been executed, whatever the message says.
        #expect(effect(.resourceExhausted, "etcdserver: mvcc: database space exceeded") == .unknown)
        #expect(effect(.unavailable, "etcdserver: request timed out") == .unknown)
        #expect(effect(.unavailable, "etcdserver: leader changed") == .unknown)
        #expect(effect(.unavailable, "etcdserver: no leader") == .unknown)
        #expect(effect(.unavailable, "etcdserver: server stopped") == .unknown)
        #expect(effect(.deadlineExceeded, "context deadline exceeded") == .unknown)
        #expect(effect(.unavailable, "Stream unexpectedly closed.") == .unknown)
        #expect(effect(.invalidArgument, "not of etcd's own") == .unknown)
        #expect(effect(.resourceExhausted, "Message has exceeded the limit") == .unknown)
        #expect(failure(CancellationError(), wasSent: true).effect == .unknown)
        #expect(failure(CancellationError(), wasSent: false).effect == .unsent)
    }

    @Test("a member is left if it is steadily slower than another, but not for one slow probe")
    func latencies() throws {
        let other = try Endpoint("127.0.0.1:2380", isEncrypted: false)
        var latencies = MemberLatencies()
        func substitute(after milliseconds: [Int], other latency: Int? = 2) -> Endpoint? {
            for own in milliseconds {
                latencies.add(.milliseconds(own), of: endpoint)
                latencies.add(latency.map(Duration.milliseconds), of: other)
            }
            return latencies.fasterMember(than: endpoint)
        }
        #expect(substitute(after: [20, 20, 3000, 20, 20]) == nil)
        #expect(substitute(after: [300, 2, 300]) == other)
        #expect(substitute(after: [300], other: nil) == nil)
        #expect(substitute(after: [300, 300, 300, 300, 300], other: 200) == nil)
    }

    @Test("a refusal that concerns one member is retried, and one that every member would give is not")
    func refusals() {
        func isRetryable(_ code: RPCError.Code, _ reason: String) -> Bool {
            failure(RPCError(code: code, message: "etcdserver: " + reason), wasSent: true).isRetryable
        }
        // The first code is that of etcd 3.4, the second one that of 3.6.
        for code in [RPCError.Code.unavailable, .failedPrecondition] {
            #expect(isRetryable(code, "rpc not supported for learner"))
            #expect(isRetryable(code, "not capable"))
            #expect(isRetryable(code, "cluster version not found during downgrade"))
        }
        #expect(isRetryable(.failedPrecondition, "not leader"))
        #expect(!isRetryable(.failedPrecondition, "user name not found"))
        #expect(!isRetryable(.permissionDenied, "permission denied"))
        #expect(!isRetryable(.invalidArgument, "request is too large"))
    }

    @Test("one attempt with an unknown outcome makes the outcome of all attempts unknown")
    func unanswered() {
        let refused = CallFailure(effect: .refused, reason: .other, isRetryable: false, message: "no")
        let unknown = CallFailure(effect: .unknown, reason: .deadline, isRetryable: true, message: "late")
        #expect(RequestFailure(last: refused, mayHaveLandedBefore: false).ofWrite.code == .logUnavailable)
        #expect(RequestFailure(last: refused, mayHaveLandedBefore: true).ofWrite.code == .outcomeUnknown)
        #expect(RequestFailure(last: unknown, mayHaveLandedBefore: false).ofWrite.code == .outcomeUnknown)
        #expect(RequestFailure(last: unknown, mayHaveLandedBefore: true).ofRead.code == .logUnavailable)
    }

    @Test("endpoints are parsed, and an invalid one is refused")
    func endpoints() throws {
        let texts = ["127.0.0.1:1": "127.0.0.1:1", "http://etcd-1.example.com:2379/": "etcd-1.example.com:2379"]
        for (text, expected) in texts.merging(["[::1]:65535": "[::1]:65535"], uniquingKeysWith: { $1 }) {
            #expect(try Endpoint(text, isEncrypted: false).description == expected)
        }
        #expect(try Endpoint("https://a:2379", isEncrypted: true).kind == .name)
        for text in [
            "", "host", "host:", "host:0", "host:65536", ":1", "a b:1", "a/b:1", "https://host:1", "http://:1",
        ] {
            #expect(throws: HoldfastError.self) { _ = try Endpoint(text, isEncrypted: false) }
        }
        #expect(throws: HoldfastError.self) { _ = try Endpoint("http://host:1", isEncrypted: true) }
    }

    @Test("an invalid configuration is refused with the name of the field")
    func configuration() async {
        func field(_ change: (inout EtcdConfiguration) -> Void) -> String? {
            var configuration = EtcdConfiguration(endpoints: ["127.0.0.1:2379"])
            change(&configuration)
            do throws(HoldfastError) {
                _ = try EtcdLog(configuration)
                return nil
            } catch {
                return error.code == .invalidConfiguration ? error.field : "\(error)"
            }
        }
        #expect(field { _ in } == nil)
        #expect(field { $0.endpoints = [] } == "endpoints")
        #expect(field { $0.endpoints = ["nowhere"] } == "endpoints")
        #expect(field { $0.prefix = "" } == "prefix")
        #expect(field { $0.attemptTimeout = .zero } == "attemptTimeout")
        #expect(field { $0.callTimeout = .seconds(-1) } == "callTimeout")
        #expect(field { $0.leaseSeconds = 1 } == "leaseSeconds")
        #expect(field { $0.requestsMax = 0 } == "requestsMax")
        #expect(field { $0.tls = .init(certificatePath: "/nowhere") } == "tls")
        #expect(field { $0.tls = .init(authorityPath: "/nowhere") } == "tls")
        #expect(field { $0.tls = .init(certificatePath: "/nowhere", privateKeyPath: "/nowhere") } == "tls")
    }

    @Test("keys sort like sessions, sequences and parts, and entries have a range of their own")
    func keys() {
        let keys = LogKeys(prefix: "p/")
        let ids = [
            ProposalID(1, 1), ProposalID(1, 1, part: 1), ProposalID(1, 9), ProposalID(1, 10), ProposalID(1, .max),
            ProposalID(2, 1), ProposalID(.max, .max, part: .max),
        ]
        let bytes = ids.map { keys.entry($0).bytes }
        #expect(bytes == bytes.sorted { $0.lexicographicallyPrecedes($1) })
        #expect(Set(bytes).count == ids.count)
        for key in bytes {
            #expect(keys.entries.start.bytes.lexicographicallyPrecedes(key))
            #expect(key.lexicographicallyPrecedes(keys.entries.end.bytes))
        }
        for other in [keys.head, keys.trimmed, keys.logID, keys.leader, keys.snapshot, keys.member("a")] {
            let isEntry =
                !other.bytes.lexicographicallyPrecedes(keys.entries.start.bytes)
                && other.bytes.lexicographicallyPrecedes(keys.entries.end.bytes)
            #expect(!isEntry, "\(other)")
        }
    }

    @Test("slots admit a limited number of tasks at a time, in order, and skip cancelled ones")
    func slots() async throws {
        let slots = AsyncSemaphore(2)
        let inside = Watched((now: 0, most: 0))
        let held = Watched(false)
        let holders = (0..<2).map { _ in
            Task {
                try await slots.with {
                    inside.change { $0 = ($0.now + 1, max($0.most, $0.now + 1)) }
                    await held.wait { $0 }
                    inside.change { $0.now -= 1 }
                }
            }
        }
        await inside.wait { $0.now == 2 }
        let cancelled = (0..<50).map { _ in Task { try await slots.with { Issue.record("it was cancelled") } } }
        for task in cancelled { task.cancel() }
        for task in cancelled { await #expect(throws: CancellationError.self) { try await task.value } }
        held.change { $0 = true }
        for holder in holders { try await holder.value }
        try await withThrowingTaskGroup(of: Void.self) { group in
            for _ in 0..<500 {
                group.addTask {
                    try await slots.with {
                        inside.change { $0 = ($0.now + 1, max($0.most, $0.now + 1)) }
                        await Task.yield()
                        inside.change { $0.now -= 1 }
                    }
                }
            }
            try await group.waitForAll()
        }
        #expect(inside.value.now == 0)
        #expect(inside.value.most == 2)
    }

    @Test("a handoff passes values on in order, joins them if asked to, and drops cancelled ones")
    func handoff() async throws {
        let handoff = Handoff<Int>()
        let giver = Task {
            for number in 1...1000 { try await handoff.send(number) }
            handoff.finish()
        }
        for number in 1...1000 { #expect(try await handoff.receive() == number) }
        try await giver.value
        #expect(try await handoff.receive() == nil)
        #expect(try await handoff.receive() == nil)

        let joining = Handoff<[Int]> { $0.count < 3 ? $0 + $1 : nil }
        for number in 1...3 { try await joining.send([number]) }
        let fourth = Task { try await joining.send([4]) }
        #expect(try await joining.receive() == [1, 2, 3])
        try await fourth.value
        joining.finish()
        #expect(try await joining.receive() == [4])
        #expect(try await joining.receive() == nil)

        let other = Handoff<Int>()
        try await other.send(1)
        let cancelled = Task { try await other.send(2) }
        cancelled.cancel()
        await #expect(throws: CancellationError.self) { try await cancelled.value }
        #expect(try await other.receive() == 1)
        let taker = Task { try await other.receive() }
        try await other.send(3)
        #expect(try await taker.value == 3)
        let late = Task { try await other.receive() }
        late.cancel()
        await #expect(throws: CancellationError.self) { try await late.value }
        other.finish(.failure(Unexpected(what: "the end")))
        await #expect(throws: Unexpected.self) { try await other.receive() }
        await #expect(throws: CancellationError.self) { try await other.send(4) }
    }
}
#endif
