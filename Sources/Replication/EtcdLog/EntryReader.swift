#if Etcd
internal import FoundationEssentials
internal import GRPCCore
internal import HoldfastEtcdProtocol
internal import HoldfastPlatform
internal import RaftApply
internal import ReplayStore
internal import SwiftProtobuf

/// Reads the log's entries from etcd on behalf of one iterator of ``EtcdLog/entries(after:)``.
///
/// It normally follows an etcd watch, and resumes after the last delivered entry whenever the watch fails or skips an
/// entry. If etcd has compacted the revisions that the watch needs, it catches up by reading the entries' keys.
struct EntryReader: Sendable {
    /// The progress of the reader, shared by the watch and the task that monitors it.
    struct Progress {
        /// The index up to which all entries were delivered.
        var last: UInt64
        /// The last delivered entry; nil before the first.
        ///
        /// A new watch must start with this same entry, which detects a log that was restored or recreated. Keeping the
        /// entry costs less than hashing each command.
        var entry: LogEntry?
        /// How many messages the watches have received.
        var messages = 0
        /// Whether etcd denied permission for the previous watch; etcd also does so if the token has expired.
        var wasForbidden = false
        /// The cluster ID that all responses must have: that of the log's identity, or else of the first response.
        var clusterID: UInt64?
    }

    /// The first revision of a watch, and the number of entries that were ever written before it.
    private struct Start {
        let revision: Int64
        let entriesBefore: Int64
    }

    /// Why a watch ended.
    private enum Ending {
        /// No watch can deliver the next entries, so they must be read from their keys.
        case needsKeys
        case failed(CallFailure)
    }

    /// If a watch receives nothing for this time, a read checks whether the watch still works.
    private static let silence = Duration.seconds(2)

    let log: EtcdLog
    let handoff: Handoff<LogDelivery>
    let progress: Lock<Progress>

    init(log: EtcdLog, index: UInt64, handoff: Handoff<LogDelivery>) {
        self.log = log
        self.handoff = handoff
        progress = Lock(Progress(last: index, clusterID: log.cluster.id))
    }

    /// Reads until the task is cancelled, or until the reader needs a snapshot because entries were trimmed.
    func run() async throws {
        var pause = Cluster.pauses.first
        while true {
            let before = progress.withLock { $0.messages }
            let connection = log.cluster.current
            let failure: CallFailure
            do {
                switch try await watch(connection) {
                case .needsKeys:
                    if try await readKeys() { return }
                    continue
                case .failed(let reason): failure = reason
                }
            } catch let error as CallFailure {
                failure = error
            } catch let error as RequestFailure {
                failure = error.last
            }
            try Task.checkCancellation()
            guard !log.cluster.isClosed else { throw CallFailure.closed.unavailable }
            guard failure.isRetryable else { throw failure.unavailable }
            log.cluster.logging.watchEnded(connection.endpoint, failure.message)
            log.cluster.failOver(from: connection, failure)
            // Resume at the last delivered entry, not at a later revision, so that this entry is verified.
            progress.withLock { $0.last = $0.entry?.index ?? $0.last }
            if progress.withLock({ $0.messages }) > before { pause = Cluster.pauses.first }
            try await Task.sleep(for: pause * Double.random(in: 0.5...1))
            pause = min(pause * 2, Cluster.pauses.last)
        }
    }

    /// Asks a member for the end of the log, with a linearizable read.
    ///
    /// - Returns: The key `head`.
    /// - Throws: `HoldfastError` with `logWentBack`; ``CallFailure``.
    private func checkLog(_ connection: Connection) async throws -> WireKeyValue {
        // Read the progress first: entries can be delivered while the request is in flight.
        let before = progress.withLock { (last: $0.last, entry: $0.entry?.index ?? 0) }
        let reply = try await readHead(connection)
        guard UInt64(max(reply.revision, 0)) >= before.last else {
            throw Self.logWentBackError(
                "etcd is at revision \(reply.revision), but entry \(before.last) has been applied"
            )
        }
        // The replicas' status reports also advance etcd's revision, so a high revision does not prove that no entries
        // are missing. Check the index of the last entry too.
        guard reply.head.modRevision >= before.entry else {
            throw Self.logWentBackError(
                "the log ends at entry \(reply.head.modRevision), but entry \(before.entry) was read"
            )
        }
        return reply.head
    }

    /// Reads `head` as of a revision, or the current one for 0; a key that does not exist has revision and version 0.
    private func readHead(_ connection: Connection, at revision: Int64 = 0) async throws
        -> (head: WireKeyValue, revision: Int64)
    {
        let request = WireRangeRequest.with {
            $0.key = Data(log.keys.head.bytes)
            $0.revision = revision
        }
        let timeout = log.cluster.configuration.attemptTimeout
        let reply = try await log.cluster.attempt(connection, timeout) { try await $0.call(.range, request, $1) }
        try checkCluster(reply.header)
        log.cluster.recordResponse(reply.header)
        return (reply.kvs.first ?? WireKeyValue(), reply.header.revision)
    }

    static func logWentBackError(_ what: String) -> HoldfastError {
        HoldfastError(
            code: .logWentBack,
            message: "\(what): etcd was restored from an older state, or it is another cluster."
        )
    }

    /// Throws `logWentBack` if the response comes from a different cluster than the one that is being read.
    func checkCluster(_ header: WireResponseHeader) throws {
        let cluster = progress.withLock { progress in
            progress.clusterID = progress.clusterID ?? header.clusterID
            return progress.clusterID
        }
        guard cluster == header.clusterID else {
            throw HoldfastError(
                code: .logWentBack,
                message:
                    "A different etcd cluster is responding now. Check the endpoints, and whether the cluster was "
                    + "recreated."
            )
        }
    }

    /// Finds where the next watch starts; nil if etcd has compacted that revision.
    private func findStart(_ connection: Connection) async throws -> Start? {
        var head = try await checkLog(connection)
        // Start with the last delivered entry if it is known, to verify that the log still has it.
        let revision = Int64(clamping: progress.withLock { $0.entry?.index == $0.last ? $0.last : $0.last + 1 })
        do {
            // The revision before it would be simpler to use, but a trim may have compacted that one.
            if head.modRevision > revision { head = try await readHead(connection, at: revision).head }
        } catch let error as CallFailure where error.reason == .compacted {
            return nil
        }
        return Start(revision: revision, entriesBefore: head.version - (head.modRevision == revision ? 1 : 0))
    }

    private func watch(_ connection: Connection) async throws -> Ending {
        guard let start = try await findStart(connection) else { return .needsKeys }
        let request = WireWatchRequest.with {
            $0 = .withUniqueRange(from: log.keys.head, through: log.keys.entries.end, startingAt: start.revision)
            $0.createRequest.filters = [.nodelete]
            $0.createRequest.fragment = true
        }
        return try await withThrowingTaskGroup(of: Ending.self) { group in
            group.addTask {
                do {
                    return try await log.cluster.attempt(connection, nil, needsLeader: true) { connection, call in
                        try await connection.stream(.watch, request: request, options: call) {
                            try await follow($0, from: start)
                        }
                    }
                } catch let error as CallFailure {
                    // `etcd grpc-proxy` ignores `fragment`, so each new watch would get the same oversized response.
                    return error.isUndecodable ? .needsKeys : .failed(error)
                }
            }
            group.addTask { try await monitor(connection) }
            defer { group.cancelAll() }
            guard let ending = try await group.next() else { preconditionFailure("a group of two tasks was empty") }
            return ending
        }
    }

    /// Delivers the entries of a watch until the watch ends.
    private func follow(_ messages: ResponseStream<WireWatchResponse>, from start: Start) async throws -> Ending {
        var sequence = EntrySequence(log.keys, after: start.entriesBefore)
        // The watch starts by repeating the last delivered entry, so check that this entry is unchanged. A log that was
        // restored or recreated has another entry at that index, even if it has grown past it since.
        var unverified = progress.withLock { $0.entry?.index == $0.last ? $0.entry : nil }
        for try await message in messages {
            progress.withLock { $0.messages += 1 }
            if message.canceled {
                if message.compactRevision > 0 { return .needsKeys }
                throw cancelledWatchFailure(message.cancelReason)
            }
            // A proxy may confirm the watch itself, with a message that has no cluster ID.
            guard !message.events.isEmpty else { continue }
            try checkCluster(message.header)
            let puts = try sequence.entries(in: message.events)
            if let entry = unverified, let first = puts.first {
                guard first.index == entry.index, first.command == entry.command else {
                    throw Self.logWentBackError("entry \(entry.index) is not the one that was read")
                }
                unverified = nil
            }
            let last = progress.withLock { $0.last }
            let entries = puts.filter { $0.index > last }
            try await deliver(entries)
            if !entries.isEmpty { progress.withLock { $0.wasForbidden = false } }
        }
        return .failed(.retry("The watch ended."))
    }

    /// Converts the reason that a member gave for cancelling a watch into a failure.
    private func cancelledWatchFailure(_ reason: String) -> CallFailure {
        let isForbidden = reason.hasSuffix("permission denied")
        let wasForbidden = progress.withLock { progress in
            defer { progress.wasForbidden = isForbidden }
            return progress.wasForbidden
        }
        return CallFailure(
            effect: .refused,
            reason: isForbidden || reason.hasSuffix("invalid auth token") ? .badToken : .other,
            isRetryable: !isForbidden || !wasForbidden,
            message: reason
        )
    }

    func deliver(_ entries: [LogEntry]) async throws {
        guard let last = entries.last else { return }
        precondition(zip(entries, entries.dropFirst()).allSatisfy { $0.index < $1.index }, "entries out of order")
        try await handoff.send(.entries(entries))
        progress.withLock { progress in
            progress.last = last.index
            progress.entry = last
        }
    }

    /// Monitors a watch, and returns if its member is slow or unresponsive, or has failed to send committed entries.
    private func monitor(_ connection: Connection) async throws -> Ending {
        var messages = -1
        var isBehind = false
        while true {
            try await Task.sleep(for: Self.silence)
            if connection !== log.cluster.current, log.fasterMember(than: connection) != nil { return .failed(.slow) }
            let now = progress.withLock { $0.messages }
            defer { messages = now }
            guard now == messages, !handoff.isFull else {
                isBehind = false
                continue
            }
            let last = progress.withLock { $0.last }
            let head: Int64
            do {
                head = try await checkLog(connection).modRevision
            } catch let error as CallFailure {
                return .failed(error)
            }
            // Fail only if the watch lags behind the log in two consecutive checks. At the first check, the missing
            // entry may still be in transit.
            let wasBehind = isBehind
            isBehind = head > last
            if wasBehind, isBehind, progress.withLock({ $0.messages }) == now, !handoff.isFull {
                log.cluster.logging.watchIsSilent(connection.endpoint)
                log.cluster.failOver(from: connection, .retry("The watch has not delivered the entries up to \(head)."))
                // The response may be too large to arrive in this time, in which case no new watch would get it either.
                return .needsKeys
            }
        }
    }
}
#endif
