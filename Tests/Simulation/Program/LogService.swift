import Holdfast
import HoldfastTesting
import RaftApply

/// A service like etcd: a `MemoryLog` behind the network, with a leadership that is a lease.
final class LogService: @unchecked Sendable {
    fileprivate static let leaseMilliseconds: Int64 = 5000

    let endpoint = Endpoint(Host("log"))
    let identity = (0..<8).map { _ in UInt8.random(in: 0...255) }
    let log: MemoryLog
    /// The requests that arrive before this time wait for the service's own election.
    private var electionEnd: Int64 = 0
    private var lease: (leadership: Leadership, end: Int64)?

    init() {
        log = MemoryLog(cluster: identity, seed: .random(in: 0...(.max)))
        log.faults.redelivered = 0.05
    }

    func connect(from client: Endpoint) -> any ReplicatedLog { Connection(self, client) }

    func holdElection(milliseconds: Int64) { electionEnd = now + milliseconds }

    fileprivate func waitOutElection() async { while now < electionEnd, await pause(electionEnd - now) {} }

    fileprivate var leader: Leadership? { lease.flatMap { $0.end > now ? $0.leadership : nil } }

    /// Grants or renews the lease, if `holder` is still its holder.
    fileprivate func setLeader(_ leadership: Leadership?, ifHeldBy holder: Leadership?) -> Bool {
        guard leader == holder else { return false }
        lease = leadership.map { ($0, now + Self.leaseMilliseconds) }
        return true
    }
}

extension LogService: NewLog {
    var name: String { endpoint.host.name }

    func existingIdentity() -> [UInt8]? { nil }
    func generateIdentity() -> [UInt8] { identity }

    func create(_ identity: [UInt8], trimmedThrough index: UInt64, first: CommandEnvelope) async throws(HoldfastError) {
        log.skipIndices(index)
        try await log.trim(through: index)
        _ = try await log.propose(first.encoded(), as: first.id)
    }
}

private final class Connection: ReplicatedLog {
    private static let timeoutMilliseconds: Int64 = 3000

    private let service: LogService
    private let client: Endpoint
    private let log: MemoryLog

    init(_ service: LogService, _ client: Endpoint) {
        self.service = service
        self.client = client
        log = service.log.connect()
    }

    /// Makes a request; `failure` is the error if no response arrives.
    private func call<Value: Sendable>(
        or failure: HoldfastError.Code,
        _ respond: @escaping @Sendable (MemoryLog) async throws -> Value
    ) async throws(HoldfastError) -> Value {
        do {
            let timeout = Self.timeoutMilliseconds
            return try await network.call(from: client, to: service.endpoint, timeoutMilliseconds: timeout) { [self] in
                await service.waitOutElection()
                return try await respond(log)
            }
        } catch {
            throw error as? HoldfastError ?? HoldfastError(code: failure, message: "The log has not responded.")
        }
    }

    func propose(_ command: [UInt8], as id: ProposalID, while leadership: Leadership?) async throws(HoldfastError)
        -> UInt64
    {
        try await call(or: .outcomeUnknown) { [service] log in
            guard leadership == nil || leadership == service.leader else {
                throw HoldfastError(code: .notLeader, message: "This member is not the leader.")
            }
            return try await log.propose(command, as: id)
        }
    }

    func identity() async throws(HoldfastError) -> LogIdentity {
        try await call(or: .logUnavailable) { try await $0.identity() }
    }

    func barrier() async throws(HoldfastError) -> UInt64 {
        try await call(or: .logUnavailable) { try await $0.barrier() }
    }

    func members() async throws(HoldfastError) -> [MemberReport] {
        try await call(or: .logUnavailable) { try await $0.members() }
    }

    func newestSnapshot() async throws(HoldfastError) -> SnapshotManifest? {
        try await call(or: .logUnavailable) { try await $0.newestSnapshot() }
    }

    func report(_ member: MemberReport) async throws(HoldfastError) {
        try await call(or: .outcomeUnknown) { try await $0.report(member) }
    }

    func forget(member: String) async throws(HoldfastError) {
        try await call(or: .outcomeUnknown) { try await $0.forget(member: member) }
    }

    func publish(_ snapshot: SnapshotManifest) async throws(HoldfastError) {
        try await call(or: .outcomeUnknown) { try await $0.publish(snapshot) }
    }

    func trim(through index: UInt64) async throws(HoldfastError) {
        try await call(or: .outcomeUnknown) { try await $0.trim(through: index) }
        Simulator.report.count(.trimmedLog)
    }

    func close() async { await log.close() }

    // MARK: Entries

    func entries(after index: UInt64) -> any AsyncSequence<LogDelivery, any Error> {
        AsyncThrowingStream<LogDelivery, any Error> { stream in
            let task = Task {
                do {
                    for try await delivery in log.entries(after: index) {
                        try await waitUntilDeliverable()
                        stream.yield(delivery)
                    }
                    stream.finish()
                } catch {
                    stream.finish(throwing: error)
                }
            }
            stream.onTermination = { _ in task.cancel() }
        }
    }

    /// A stream ends soon after its link is cut.
    ///
    /// One whose entries are withheld stays open.
    private func waitUntilDeliverable() async throws {
        await pause(0...4)
        while client.host.getsNoEntries, await pause(200) {}
        guard client.isDead || !client.host.isConnected(to: service.endpoint.host) else { return }
        await pause(Self.timeoutMilliseconds)
        throw HoldfastError(code: .logUnavailable, message: "The log's stream has ended.")
    }

    // MARK: Leadership

    func lead(as member: String, _ body: @escaping @Sendable (Leadership) async throws -> Void) async throws {
        let leadership = Leadership(member: member, token: Array("\(UInt64.random(in: 0...(.max)))".utf8))
        var requestedAt = now
        while true {
            let isVacant = try await call(or: .logUnavailable) { [service] log in
                _ = try await log.barrier()
                return service.leader == nil
            }
            requestedAt = now
            if isVacant, try await setLeader(leadership, ifHeldBy: nil) { break }
            try await Task.sleep(for: .milliseconds(500))
        }
        var failure: (any Error)?
        do {
            try await withThrowingTaskGroup { [requestedAt] group in
                group.addTask { try await body(leadership) }
                group.addTask { await self.keepAlive(leadership, since: requestedAt) }
                try await group.next()
                group.cancelAll()
            }
        } catch {
            failure = error
        }
        // Revoke the lease in a new task, because this one may be cancelled.
        _ = await Task { try await setLeader(nil, ifHeldBy: leadership) }.result
        if let failure { throw failure }
    }

    private func setLeader(_ leadership: Leadership?, ifHeldBy holder: Leadership?) async throws -> Bool {
        try await call(or: .logUnavailable) { [service] log in
            _ = try await log.barrier()
            return service.setLeader(leadership, ifHeldBy: holder)
        }
    }

    /// Returns when the lease is lost, or may have expired.
    private func keepAlive(_ leadership: Leadership, since start: Int64) async {
        var end = start + LogService.leaseMilliseconds
        while await pause(1000), now < end {
            let requestedAt = now
            guard let isHeld = try? await setLeader(leadership, ifHeldBy: leadership) else { continue }
            guard isHeld else { return }
            end = requestedAt + LogService.leaseMilliseconds
        }
    }
}
