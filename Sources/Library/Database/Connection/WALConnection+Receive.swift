internal import HoldfastPlatform
internal import RegionFailover
internal import ReplayFormat
internal import ReplayStore

// The receiving side: how a region's database handles messages from the store.

extension WALConnection {
    /// Handles a message from the store; throws if the database fails, so that the store retries later.
    func receive(_ delivery: WALDelivery) async throws -> WALResponse {
        guard delivery.region == region else { throw HoldfastError.wrongRecipient(delivery.region, actual: region) }
        // A response counts as a heartbeat. Entries are tried in any case, and fail by themselves.
        if delivery.entries.isEmpty, let failure = health.failure {
            throw HoldfastError.cannotCommit(in: region, failure)
        }
        // Wait for the connection while the caller can still cancel, so that the store's retries do not pile up.
        let committed = if let known = lockedCursor(covering: delivery) { known } else { try await readCursor() }
        // From here on, ignore a cancellation. Otherwise an entry that outlasts the timeout of the HTTP server would be
        // rolled back at every attempt.
        var response = try await Task { try await applyAndSample(delivery, committed) }.value
        switch delivery.content {
        case .probe, .entries: followsLog.withLock { $0 = response.matchesLog }
        case .claim: followsLog.withLock { $0 = false }
        case .read: break
        }
        response.engine = comparedEngine
        response.hasLostTransaction = hasLostTransaction.withLock { exchange(&$0, with: false) }
        return response
    }

    /// The committed cursor, if it answers the delivery while a transaction, such as a long migration, holds the
    /// connection.
    private func lockedCursor(covering delivery: WALDelivery) -> DatabaseCursor? {
        guard delivery.scan == nil, delivery.primarySample == nil, health.failure == nil, let cursor = lockedCursor
        else {
            return nil
        }
        let (missing, matchesLog) = delivery.compare(with: cursor)
        return matchesLog && missing.isEmpty ? cursor : nil
    }

    private func applyAndSample(_ delivery: WALDelivery, _ committed: DatabaseCursor) async throws -> WALResponse {
        // A reset waits for every database, so a corrupt one still answers reads and claims.
        switch (delivery.content, corruption.error) {
        case (.probe, let error?), (.entries, let error?):
            var response = WALResponse(committed, matchesLog: false)
            response.corruption = error
            return response
        default: break
        }
        var (committed, sample) = (committed, RowSample?.none)
        // A sample that fails is left out of the response, and never holds up the entries.
        if let scan = delivery.scan {
            sample = try? await withRollback { try await $0.sample(scan) }
        } else if let primary = delivery.primarySample {
            let earlier = delivery.entries.filter { $0.position.index <= primary.position.index }
            committed = try await apply(WALDelivery(to: region, log: delivery.log, .entries(earlier)), committed).cursor
            sample = try? await withRollback { try await $0.sample(rangesOf: primary) }
        }
        var response = try await apply(delivery, committed)
        response.sample = response.matchesLog ? sample : nil
        return response
    }

    private func apply(_ delivery: WALDelivery, _ committed: DatabaseCursor) async throws -> WALResponse {
        // Fast path: a probe, or entries that this database already has, need no lock on its position row. Reporting a
        // mismatch does need the lock, because another process may be about to commit the missing entries.
        let (missing, matchesLog) = delivery.compare(with: committed)
        if case .read = delivery.content { return WALResponse(committed, matchesLog: matchesLog) }
        if matchesLog, missing.isEmpty { return WALResponse(committed, matchesLog: true) }
        var current = missing.first
        do {
            while true {
                let response = try await transaction { transaction in
                    try await withTaskExecutorPreference(backend.executor) {
                        try await apply(delivery, in: &transaction, current: &current)
                    }
                }
                if let response { return response }
            }
        } catch {
            throw current.map { HoldfastError.notApplied($0, in: region, error) } ?? error
        }
    }

    /// Applies the missing entries; returns nil if some remain for another transaction.
    ///
    /// `current`: Is set to each entry before it is applied.
    private func apply(_ delivery: WALDelivery, in transaction: inout WALTransaction, current: inout WALEntry?)
        async throws -> WALResponse?
    {
        // A claim switches the database to the new log (R9), but only if it still follows the expected old log. It
        // never touches the database of another deployment, which may be in use there.
        if case .claim(let old, let deployment) = delivery.content, transaction.cursor.log == old,
            [0, deployment].contains(transaction.cursor.deployment)
        {
            (transaction.cursor.deployment, transaction.cursor.log) = (deployment, delivery.log)
            if transaction.cursor.position.index == 0, corruption.error == nil {
                transaction.cursor.position.tag = try await transaction.tagOfExistingRows()
            }
        }
        let (missing, matchesLog) = delivery.compare(with: transaction.cursor)
        var applied: [AppliedRequest] = []
        for entry in missing {
            current = entry
            switch try await transaction.apply(entry, isNew: false) {
            case .applied(let one): applied.append(one)
            case .rejected(let error), .postponed(let error):
                guard !applied.isEmpty else { throw error }
                // The entry may fail only because the earlier ones have not committed, as a new value of an enum does.
                try await transaction.save(applied)
                return nil
            }
        }
        try await transaction.save(applied)
        return WALResponse(transaction.cursor, matchesLog: matchesLog)
    }
}

extension WALDelivery {
    fileprivate var entries: [WALEntry] { if case .entries(let entries) = content { entries } else { [] } }

    /// The entries that a database has to apply, and whether it then has everything that was sent (R5).
    fileprivate func compare(with cursor: DatabaseCursor) -> (missing: [WALEntry], matchesLog: Bool) {
        guard cursor.log == log else { return ([], false) }
        var (position, missing) = (cursor.position, [WALEntry]())
        func contains(_ sent: WALPosition) -> Bool { sent.index < position.index || sent == position }
        switch content {
        case .read, .claim: break
        case .probe(let head): return ([], contains(head))
        case .entries(let entries):
            for entry in entries where !contains(entry.position) {
                guard entry.parent == position else { return (missing, false) }
                missing.append(entry)
                position = entry.position
            }
        }
        return (missing, true)
    }
}
