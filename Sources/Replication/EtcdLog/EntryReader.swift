#if Etcd
internal import EtcdProtocol
internal import FoundationEssentials
internal import GRPCCore
internal import Platform
internal import RaftApply
internal import ReplayStore
internal import SwiftProtobuf

/// Reads the log's entries from etcd on behalf of one iterator of ``EtcdLog/entries(after:)``.
///
/// It normally follows an etcd watch, and resumes after the last delivered entry whenever the watch fails. If etcd has
/// compacted the revisions that the watch needs, it catches up by reading the entries' keys directly.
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
        /// The etcd cluster ID in the first response, which all later responses must match.
        var clusterID: UInt64?
    }

    /// Why a watch ended.
    private enum Ending {
        case compacted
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
        progress = Lock(Progress(last: index))
    }

    /// Reads until the task is cancelled, or until the reader needs a snapshot because entries were trimmed.
    func run() async throws {
        var pause = Cluster.pauses.first
        while true {
            let before = progress.withLock { $0.messages }
            let connection = log.cluster.current
            let failure: CallFailure
            do {
                try await checkLog(connection)
                switch try await watch(connection) {
                case .compacted:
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
            log.cluster.moveOn(from: connection, failure)
            // Resume at the last delivered entry, not at a later revision, so that this entry is verified.
            progress.withLock { $0.last = $0.entry?.index ?? $0.last }
            if progress.withLock({ $0.messages }) > before { pause = Cluster.pauses.first }
            try await Task.sleep(for: pause * Double.random(in: 0.5...1))
            pause = min(pause * 2, Cluster.pauses.last)
        }
    }

    /// Asks a member for the end of the log, with a linearizable read.
    ///
    /// - Returns: The index of the last entry.
    /// - Throws: `HoldfastError` with `logWentBack`; ``CallFailure``.
    @discardableResult
    private func checkLog(_ connection: Connection) async throws -> UInt64 {
        // Read the progress first: entries can be delivered while the request is in flight.
        let before = progress.withLock { (last: $0.last, entry: $0.entry?.index ?? 0) }
        let request = WireRangeRequest.with {
            $0.key = Data(log.keys.head.bytes)
            $0.keysOnly = true
        }
        let reply: WireRangeResponse = try await log.cluster.attempt(
            connection,
            log.cluster.configuration.attemptTimeout
        ) { connection, call in
            try await connection.call(.range, request, call)
        }
        log.cluster.saw(reply.header)
        try checkCluster(reply.header)
        guard UInt64(max(reply.header.revision, 0)) >= before.last else {
            throw Self.wentBack(
                "etcd is at revision \(reply.header.revision), but entry \(before.last) has been applied"
            )
        }
        let head = reply.kvs.first.map { UInt64(max($0.modRevision, 0)) } ?? 0
        // The replicas' status reports also advance etcd's revision, so a high revision does not prove that no entries
        // are missing. Check the index of the last entry too.
        guard head >= before.entry else {
            throw Self.wentBack("the log ends at entry \(head), but entry \(before.entry) was read")
        }
        return head
    }

    static func wentBack(_ what: String) -> HoldfastError {
        HoldfastError(
            code: .logWentBack,
            message: "\(what): etcd was restored from an older state, or it is another cluster."
        )
    }

    /// Throws `logWentBack` if the response comes from a different cluster than the first response did.
    private func checkCluster(_ header: WireResponseHeader) throws {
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

    private func watch(_ connection: Connection) async throws -> Ending {
        // Start with the last delivered entry if it is known, to verify that the log still has it.
        let start = progress.withLock { $0.entry?.index == $0.last ? $0.last : $0.last + 1 }
        let request = WireWatchRequest.with {
            $0.createRequest.key = Data(log.keys.entries.start.bytes)
            $0.createRequest.rangeEnd = Data(log.keys.entries.end.bytes)
            $0.createRequest.startRevision = Int64(clamping: start)
            $0.createRequest.filters = [.nodelete]
            $0.createRequest.fragment = true
        }
        return try await withThrowingTaskGroup(of: Ending.self) { group in
            group.addTask {
                do {
                    return try await log.cluster.attempt(connection, nil, needsLeader: true) { connection, call in
                        try await connection.stream(.watch, request, call) { try await follow($0) }
                    }
                } catch let error as CallFailure {
                    return .failed(error)
                }
            }
            group.addTask { .failed(try await monitor(connection)) }
            defer { group.cancelAll() }
            guard let ending = try await group.next() else { preconditionFailure("a group of two tasks was empty") }
            return ending
        }
    }

    /// Delivers the entries of a watch until the watch ends.
    private func follow(_ messages: ResponseStream<WireWatchResponse>) async throws -> Ending {
        // The watch starts by repeating the last delivered entry, so check that this entry is unchanged. A log that was
        // restored or recreated has another entry at that index, even if it has grown past it since.
        var unverified = progress.withLock { $0.entry?.index == $0.last ? $0.entry : nil }
        for try await message in messages {
            progress.withLock { $0.messages += 1 }
            if message.canceled {
                if message.compactRevision > 0 { return .compacted }
                throw refusal(message.cancelReason)
            }
            try checkCluster(message.header)
            let puts = message.events.filter { $0.type == .put }.map { event in
                LogEntry(index: UInt64(max(event.kv.modRevision, 0)), command: Array(event.kv.value))
            }
            if let entry = unverified, let first = puts.first {
                guard first.index == entry.index, first.command == entry.command else {
                    throw Self.wentBack("entry \(entry.index) is not the one that was read")
                }
                unverified = nil
            }
            let last = progress.withLock { $0.last }
            let entries = puts.filter { $0.index > last }
            try await hand(entries)
            if !entries.isEmpty { progress.withLock { $0.wasForbidden = false } }
        }
        return .failed(CallFailure(effect: .unknown, reason: .other, isRetryable: true, message: "The watch ended."))
    }

    /// Converts the reason that a member gave for cancelling a watch into a failure.
    private func refusal(_ reason: String) -> CallFailure {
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

    func hand(_ entries: [LogEntry]) async throws {
        guard let last = entries.last else { return }
        precondition(zip(entries, entries.dropFirst()).allSatisfy { $0.index < $1.index }, "entries out of order")
        try await handoff.give(.entries(entries))
        progress.withLock { progress in
            progress.last = last.index
            progress.entry = last
        }
    }

    /// Monitors a watch, and returns if its member is slow or unresponsive, or has failed to send committed entries.
    private func monitor(_ connection: Connection) async throws -> CallFailure {
        var messages = -1
        var isBehind = false
        while true {
            try await Task.sleep(for: Self.silence)
            if connection !== log.cluster.current, log.substitute(for: connection) != nil { return .slow }
            let now = progress.withLock { $0.messages }
            defer { messages = now }
            guard now == messages, !handoff.isFull else {
                isBehind = false
                continue
            }
            let last = progress.withLock { $0.last }
            let head: UInt64
            do {
                head = try await checkLog(connection)
            } catch let error as CallFailure {
                return error
            }
            // Fail only if the watch lags behind the log in two consecutive checks. At the first check, the missing
            // entry may still be in transit.
            let wasBehind = isBehind
            isBehind = head > last
            if wasBehind, isBehind, progress.withLock({ $0.messages }) == now, !handoff.isFull {
                return CallFailure(
                    effect: .unknown,
                    reason: .other,
                    isRetryable: true,
                    message: "The watch has not delivered the entries up to \(head)."
                )
            }
        }
    }
}
#endif
