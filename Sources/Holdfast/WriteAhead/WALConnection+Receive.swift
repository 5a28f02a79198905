internal import RegionFailover
internal import ReplayFormat
internal import ReplayStore

// The receiving side: how a region's database handles messages from the store.

extension WALConnection {
    /// Handles a message from the store; throws if the database fails, so that the store retries later.
    func receive(_ delivery: WALDelivery) async throws -> WALResponse {
        guard delivery.region == region else { throw HoldfastError.wrongRecipient(delivery.region, actual: region) }
        // Fast path: a probe, or entries that this database already has, need no lock on its position row. Reporting a
        // mismatch does need the lock, because another process may be about to commit the missing entries.
        let committed = try await read()
        let (missing, fits) = delivery.compare(with: committed)
        if case .read = delivery.content { return WALResponse(committed, fits: fits) }
        if fits, missing.isEmpty { return WALResponse(committed, fits: true) }
        return try await transaction { transaction in
            // A claim switches the database to the new log (R9), but only if it still follows the expected old log. It
            // never touches the database of another deployment, which may be in use there.
            if case .claim(let old, let deployment) = delivery.content, transaction.cursor.log == old,
                [0, deployment].contains(transaction.cursor.deployment)
            {
                (transaction.cursor.deployment, transaction.cursor.log) = (deployment, delivery.log)
            }
            let (missing, fits) = delivery.compare(with: transaction.cursor)
            for entry in missing {
                if let error = try await transaction.apply(entry) {
                    throw HoldfastError.notApplied(entry, in: region, error)
                }
            }
            try await transaction.record(missing)
            return WALResponse(transaction.cursor, fits: fits)
        }
    }
}

extension WALDelivery {
    /// The entries that a database has to apply, and whether it then has everything that was sent (R5).
    fileprivate func compare(with cursor: DatabaseCursor) -> (missing: [WALEntry], fits: Bool) {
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
