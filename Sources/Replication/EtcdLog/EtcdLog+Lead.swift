#if Etcd
internal import FoundationEssentials
internal import GRPCCore
internal import HoldfastEtcdProtocol
internal import HoldfastPlatform
public import RaftApply
internal import ReplayStore
internal import SwiftProtobuf

extension EtcdLog {
    /// Waits until this member is elected leader, and then runs `body`.
    ///
    /// The leader is the member that created the election key, which is attached to an etcd lease of
    /// ``EtcdConfiguration/leaseSeconds``. The leader renews the lease three times per lease period. It loses the
    /// leadership if etcd reports that the lease has expired, if no renewal has been confirmed for a whole period by
    /// this process's clock, or if the key is deleted. When `body` returns, the lease is revoked, so that another
    /// member can take over at once. If the process dies, the lease expires.
    ///
    /// The call returns only when `body` returns, even if the leadership was lost earlier. Call it again to campaign
    /// again.
    ///
    /// - Parameters:
    ///   - member: This member's name.
    ///   - body: Runs while this member is the leader; its task is cancelled when the leadership is lost.
    /// - Throws: `HoldfastError` with `logUnavailable` if no etcd member responds during the campaign;
    ///   `invalidConfiguration` for an invalid name; the errors of `body`, except for the `CancellationError` that a
    ///   lost leadership causes.
    public func lead(as member: String, _ body: @escaping @Sendable (Leadership) async throws -> Void) async throws {
        let name = try Self.validatedName(member)
        let held = try await campaign(name)
        let result = await runWhileLeading(held, Leadership(member: name, token: held.election.token), body)
        // Revoke in a new task, because this one may be cancelled, and the next leader should not have to wait for the
        // lease to expire.
        await Task { _ = await revokeLease(held.lease) }.value
        try result.get()
    }

    private enum Ending: Sendable {
        case body(Result<Void, any Error>)
        case leadership
    }

    private struct LeaderLease {
        let election: Election
        let lease: Int64
        /// The time until which the lease is certainly held, by this process's clock.
        let until: ContinuousClock.Instant
    }

    private func campaign(_ name: String) async throws -> LeaderLease {
        while true {
            try Task.checkCancellation()
            let response = try await read(keys.leader, keysOnly: true, isUrgent: true)
            guard let key = response.kvs.first else {
                if let held = try await tryAcquireLeadership(name) { return held }
                continue
            }
            // After an outage, etcd resets every lease to its full TTL. Revoke this process's old lease instead of
            // waiting for it to expire.
            if key.lease == unrevoked.withLock({ $0 }), await revokeLease(key.lease) { continue }
            await waitForLeaderChange(after: response.header.revision)
        }
    }

    /// Tries to become the leader by creating the key `leader`; nil if another member was faster or the lease expired.
    private func tryAcquireLeadership(_ name: String) async throws -> LeaderLease? {
        let begun = ContinuousClock.now
        // Choose the lease ID here instead of letting etcd choose it, so that a retry cannot create a second lease.
        let lease = Int64.random(in: 1...(.max))
        do throws(RequestFailure) {
            try await grantLease(lease)
            let request = WireTxnRequest.with {
                $0.compare = [.created(keys.leader, at: 0)]
                $0.success = [.put(keys.leader, Array(name.utf8), lease: lease)]
                $0.failure = [.get(keys.leader, keysOnly: true)]
            }
            let reply = try await cluster.transact(request, isUrgent: true)
            let until = begun + .seconds(cluster.configuration.leaseSeconds)
            if reply.succeeded {
                return LeaderLease(election: Election(revision: reply.header.revision), lease: lease, until: until)
            }
            if let key = reply.responses.first?.responseRange.kvs.first, key.lease == lease {
                return LeaderLease(election: Election(revision: key.createRevision), lease: lease, until: until)
            }
            await revokeLease(lease)
            return nil
        } catch {
            // The lease expired before or after the key was put, for example because a member of etcd stalled. The
            // caller tries again.
            if error.last.reason == .leaseGone { return nil }
            await Task { _ = await revokeLease(lease) }.value
            throw error.ofRead
        }
    }

    private func grantLease(_ lease: Int64) async throws(RequestFailure) {
        let request = WireLeaseGrantRequest.with {
            $0.id = lease
            $0.ttl = Int64(cluster.configuration.leaseSeconds)
        }
        do throws(RequestFailure) {
            _ = try await cluster.call(.grantLease, request, isUrgent: true)
        } catch {
            guard error.last.reason == .leaseExists else { throw error }
        }
    }

    /// Revokes a lease, which deletes the election key; returns false if no member responds.
    ///
    /// In that case, the lease either expires or is revoked when this member next campaigns.
    @discardableResult
    private func revokeLease(_ lease: Int64) async -> Bool {
        let request = WireLeaseRevokeRequest.with { $0.id = lease }
        let timeout = cluster.configuration.attemptTimeout
        let reply = try? await cluster.call(.revokeLease, request, for: timeout, isUrgent: true)
        unrevoked.withLock { $0 = reply == nil ? lease : nil }
        return reply != nil
    }

    /// Runs `body` until it returns, and cancels it if the leadership is lost.
    private func runWhileLeading(
        _ held: LeaderLease,
        _ leadership: Leadership,
        _ body: @escaping @Sendable (Leadership) async throws -> Void
    ) async -> Result<Void, any Error> {
        await withTaskGroup(of: Ending.self) { group in
            group.addTask {
                do {
                    return .body(.success(try await body(leadership)))
                } catch {
                    return .body(.failure(error))
                }
            }
            group.addTask { [self] in
                await keepAlive(held)
                return .leadership
            }
            group.addTask { [self] in
                await waitForElectionEnd(held.election)
                return .leadership
            }
            var isLost = false
            var result: Result<Void, any Error> = .success(())
            for await ending in group {
                group.cancelAll()
                guard case .body(let ended) = ending else {
                    isLost = isLost || !Task.isCancelled
                    continue
                }
                result = ended
                break
            }
            if isLost, case .failure(let error) = result, error is CancellationError { return .success(()) }
            return result
        }
    }

    /// Keeps a lease alive; returns when it is lost, or the task is cancelled.
    private func keepAlive(_ held: LeaderLease) async {
        let length = Duration.seconds(cluster.configuration.leaseSeconds)
        let request = WireLeaseKeepAliveRequest.with { $0.id = held.lease }
        var until = held.until
        var pause = length / 3
        while !Task.isCancelled {
            do { try await Task.sleep(for: min(pause, until - .now)) } catch { return }
            let sent = ContinuousClock.now
            guard sent < until else { return }
            let answer: WireLeaseKeepAliveResponse?
            do throws(RequestFailure) {
                answer = try await cluster.withFailover(for: min(length / 3, until - sent), isUrgent: true) {
                    connection,
                    call in
                    try await connection.stream(.renewLease, request: request, options: call) {
                        try await $0.first { _ in true }
                    }
                }
            } catch {
                pause = .milliseconds(200)
                continue
            }
            pause = length / 3
            guard let answer, answer.ttl > 0 else { return }
            until = sent + min(length, .seconds(answer.ttl))
        }
    }

    /// Waits until the key `leader` is deleted or belongs to another election, or until the task is cancelled.
    private func waitForElectionEnd(_ election: Election) async {
        while !Task.isCancelled {
            guard let response = try? await cluster.get(keys.leader, keysOnly: true, isUrgent: true) else {
                // A permanent refusal returns at once, and would otherwise make this loop spin.
                try? await Task.sleep(for: .milliseconds(100))
                continue
            }
            guard response.kvs.first?.createRevision == election.revision else { return }
            await waitForLeaderChange(after: response.header.revision)
        }
    }

    /// Waits until the key `leader` is written or deleted after `revision`, or until the watch fails or times out.
    private func waitForLeaderChange(after revision: Int64) async {
        let connection = cluster.current
        let request = WireWatchRequest.withUniqueRange(
            from: keys.leader,
            through: keys.leader,
            startingAt: revision + 1
        )
        // The timeout makes the caller read the key again, even if the etcd member has silently dropped the watch.
        let timeout = Duration.seconds(cluster.configuration.leaseSeconds)
        do {
            try await cluster.attempt(connection, timeout, needsLeader: true) { connection, call in
                try await connection.stream(.watch, request: request, options: call) { messages in
                    for try await message in messages where message.canceled || !message.events.isEmpty { return }
                }
            }
        } catch let error as CallFailure {
            if error.reason != .deadline { try? await Task.sleep(for: .milliseconds(100)) }
        } catch {
            // The task was cancelled, which the caller checks.
        }
    }
}
#endif
