#if Etcd
internal import HoldfastEtcdProtocol
public import RaftApply
public import ReplayStore
internal import SwiftProtobuf

extension EtcdLog {
    /// Appends a command to the log.
    ///
    /// The call costs one transaction, which writes the entry's key and `head` only if the entry's key does not exist.
    /// That makes it idempotent: if a member does not respond within ``EtcdConfiguration/attemptTimeout``, the same
    /// transaction is sent to the next member, and finds the entry if the first attempt succeeded after all. Retries
    /// stop after ``EtcdConfiguration/callTimeout``. A command whose entry has been trimmed is appended again at a new
    /// index, and the state machine deduplicates it.
    ///
    /// - Parameters:
    ///   - command: At most 1 MiB.
    ///   - id: The command's identity; a retry uses the same one.
    ///   - leadership: If given, the transaction also checks that this leadership is still held.
    /// - Returns: The entry's index, which is the etcd revision at which it was written.
    /// - Throws: `HoldfastError`, with `outcomeUnknown` if an attempt may have reached a member but none got a
    ///   response; `logUnavailable` if no attempt reached a member, if every attempt was refused, or if etcd is out of
    ///   space and the entry does not exist; `notLeader` if `leadership` was lost; `tooLarge`.
    public func propose(
        _ command: [UInt8],
        as id: ProposalID,
        while leadership: Leadership?
    ) async throws(HoldfastError) -> UInt64 {
        guard command.count <= ReplicationLimits.commandBytesMax else {
            throw HoldfastError(
                code: .tooLarge,
                message: "The command has \(command.count) bytes; an entry has at most "
                    + "\(ReplicationLimits.commandBytesMax). Propose it in parts."
            )
        }
        let election = try leadership.map { held throws(HoldfastError) in try Election(held) }
        let key = keys.entry(id)
        let before = cluster.revisionSeen
        let request = WireTxnRequest.with {
            $0.compare = [.created(key, at: 0)]
            $0.success = [.put(key, command), .put(keys.head, [])]
            $0.failure = [.get(key, keysOnly: true)]
            if let election {
                $0.compare.append(.created(keys.leader, at: election.revision))
                $0.failure.append(.get(keys.leader, keysOnly: true))
            }
        }
        let reply: WireTxnResponse
        let mayHaveLandedBefore: Bool
        do throws(RequestFailure) {
            (reply, mayHaveLandedBefore) = try await cluster.withFailover { connection, call in
                (try await connection.call(.transact, request, call), call.mayHaveLandedBefore)
            }
        } catch {
            guard error.last.reason == .noSpace, !error.mayHaveLandedBefore else { throw error.ofWrite }
            return try await indexDespiteNoSpace(key, before, error)
        }
        cluster.recordResponse(reply.header)
        if reply.succeeded { return UInt64(reply.header.revision) }
        if let entry = reply.responses.first?.responseRange.kvs.first { return UInt64(entry.modRevision) }
        guard leadership != nil, !mayHaveLandedBefore else {
            // An earlier attempt may have put the entry, which may have been applied and trimmed since.
            throw HoldfastError(
                code: .outcomeUnknown,
                message: "The entry is not in the log, but it may have been there before. Propose it again."
            )
        }
        throw HoldfastError(code: .notLeader, message: "This member is not the leader. Nothing was proposed.")
    }

    /// Determines whether etcd executed a transaction even though it responded with NOSPACE.
    ///
    /// etcd returns this error in three cases: before it proposes a transaction, when it skips one because the alarm is
    /// active, and after it has executed the one that exhausted the quota. If the entry does not exist, and no entry
    /// newer than this call can have been trimmed, the transaction was not executed.
    private func indexDespiteNoSpace(
        _ key: Key,
        _ before: Int64,
        _ failure: RequestFailure
    ) async throws(HoldfastError) -> UInt64 {
        let entry: WireKeyValue?
        let trimmed: UInt64
        do throws(RequestFailure) {
            entry = try await cluster.get(key, keysOnly: true).kvs.first
            trimmed = try await readTrimmed().index
        } catch {
            throw failure.ofWrite
        }
        if let entry { return UInt64(entry.modRevision) }
        throw trimmed > UInt64(max(before, 0)) ? failure.ofWrite : failure.last.unavailable
    }
}
#endif
