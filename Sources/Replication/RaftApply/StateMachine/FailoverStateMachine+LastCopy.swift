internal import HoldfastCore
internal import HoldfastPlatform
internal import ReplayFormat
public import ReplayStore

// A replica gives up its store only if a better state is known to exist. A supervisor restarts replicas without asking
// why they stopped, so a fault that hits all of them would otherwise leave a cluster of empty stores.

extension FailoverStateMachine {
    /// Opens a replica like ``open(at:cluster:options:)``, but sets a store aside only if it can be replaced.
    ///
    /// That takes a log that was never trimmed, a snapshot of this member from which the log continues, or another
    /// member that is running and can follow the log. The call waits ten maintenance rounds for such a member, and at
    /// least five seconds. It does not use the log if the store is sound.
    ///
    /// - Parameters:
    ///   - path: The replica's directory; its parent must exist.
    ///   - cluster: The log's identity, from ``ReplicatedLog/identity()``.
    ///   - log: The log that the replica will apply.
    ///   - replica: The options with which the replica will run.
    ///   - options: The options of the store.
    /// - Returns: The open replica.
    /// - Throws: `HoldfastError`, with the codes of ``open(at:cluster:options:)``, with `logUnavailable`, or with
    ///   `needsSnapshot` if nothing can replace the store, which then stays in place.
    public static func open(
        at path: String,
        cluster: [UInt8],
        log: any ReplicatedLog,
        replica: ReplicaOptions,
        options: StoreOptions = .standard
    ) async throws(HoldfastError) -> FailoverStateMachine {
        try await open(in: ReplicaDirectory(path), cluster: cluster, options: options) {
            () async throws(HoldfastError) in
            do {
                return try await log.canRebuild(replica)
            } catch {
                let code: HoldfastError.Code = error is CancellationError ? .cancelled : .logUnavailable
                throw error as? HoldfastError ?? HoldfastError(code: code, message: "Reading the log failed: \(error).")
            }
        }
    }

    /// Opens an existing replica for reading while its log is unreachable; nil unless it has a sound store.
    ///
    /// The caller must not run the replica, because nothing has shown yet that the log is still the store's own.
    package static func openWithoutLog(at path: String, options: StoreOptions) async -> FailoverStateMachine? {
        guard let cluster = storedCluster(at: path), let directory = try? ReplicaDirectory(path) else { return nil }
        return try? await open(in: directory, cluster: cluster, options: options) { () async throws(HoldfastError) in
            false
        }
    }

    /// The identity of the log to which the replica at `path` belongs; nil unless it has a readable store.
    package static func storedCluster(at path: String) -> [UInt8]? {
        guard FileSystem.exists(path), let directory = try? ReplicaDirectory(path),
            let name = try? directory.currentStoreName(),
            case .replicated(let cluster)? = directory.superblock(of: name)?.mode
        else { return nil }
        return cluster
    }
}

extension ReplicatedLog {
    fileprivate func canRebuild(_ replica: ReplicaOptions) async throws -> Bool {
        let (trimmed, before) = (try await trimmedIndex(), try await members())
        // A log without a report of this member may be a new one, in place of a log that was lost.
        if trimmed == 0, before.contains(where: { $0.member == replica.name }) { return true }
        if let snapshot = try await newestSnapshot(), snapshot.member == replica.name, snapshot.index >= trimmed {
            return true
        }
        // Only a new report counts, because a member may have stopped for the same reason since its last one.
        for _ in 0..<max(50, replica.maintenanceMilliseconds / 10) {
            try await Task.sleep(for: .milliseconds(100))
            let running = try await members().filter { $0.member != replica.name && !before.contains($0) }
            if running.contains(where: { $0.missingSnapshot == nil && $0.syncedIndex >= max(1, trimmed) }) {
                return true
            }
        }
        return false
    }

    /// The index through which the log was trimmed; 0 if it has all its entries.
    private func trimmedIndex() async throws -> UInt64 {
        guard try await barrier() > 0 else { return 0 }
        for try await delivery in entries(after: 0) {
            guard case .compacted(let index) = delivery else { return 0 }
            return index
        }
        throw CancellationError()
    }
}

extension ReplicaDirectory {
    /// Throws if starting on the log `cluster` would use or give up a store about which only an operator can decide.
    func checkNeedsNoOperator(_ cluster: [UInt8]) throws(HoldfastError) {
        let reason = try reasonForSnapshot()
        // Earlier releases recorded a divergence without a majority as a need for a snapshot.
        let earlier = reason?.contains("no state has a majority") == true ? reason : nil
        if let divergence = try text(of: Self.divergedMarker, atMost: 4096) ?? earlier {
            throw HoldfastError(
                code: .digestMismatch,
                message: "The replica in '\(path)' does not start until you have chosen a state. \(divergence)"
            )
        }
        if let name = try currentStoreName() {
            guard reason != nil, case .replicated(let own)? = superblock(of: name)?.mode, own != cluster else { return }
            throw HoldfastError(
                code: .logWentBack,
                message:
                    "The store in '\(path)' must be rebuilt, but belongs to another log. Nothing was changed. Point "
                    + "the replica to its own log, or start it with a new directory."
            )
        }
        // Without `CURRENT`, the replica would start empty and delete all stores, so none may ever have had a queue.
        guard reason == nil, let name = try storeNames().last(where: { superblock(of: $0)?.nextQueue ?? 1 > 1 }) else {
            return
        }
        throw HoldfastError(
            code: .damaged,
            message:
                "'\(path)' has the store '\(name)', but no file \(Self.pointer). Nothing was changed. If a restore "
                + "was interrupted, run it again. Otherwise write the store's name into that file."
        )
    }
}

extension HoldfastError {
    /// The value of `field` in a `digestMismatch` in which no state is known to be the right one.
    static let majorityField = "majority"

    /// How a plug gets another member's state, with the condition without which that would destroy the cluster.
    static let wipeAdvice =
        "If the other members run and form a majority, move this member's data away from the Raft engine, so that it "
        + "receives a snapshot. Otherwise delete nothing, and follow 'When most members stop' in the manual."

    /// How a cluster of plugs continues from one member, after the operator has chosen it.
    static let continueAloneAdvice =
        "Then follow 'Recover from a lost quorum' in the manual: make the Raft engine continue with that member alone, "
        + "take a snapshot and discard the log before it, add the other members again with empty directories, and "
        + "resynchronise every region."

    static func lastCopy(in path: String, _ reason: String) -> Self {
        Self(
            code: .needsSnapshot,
            message: "The store in '\(path)' must be rebuilt, but neither the log nor a running replica has the whole "
                + "state. It may be the last copy, so it stays in place. Start a healthy replica, and then this one. If "
                + "there is none, start a new cluster with 'holdfast-node restore', from a backup or from what "
                + "'holdfast recover STORE --to NEW' saves of this store. The cause: \(reason)"
        )
    }
}
