private import HoldfastPlatform
private import Logging
package import RegionFailover
package import ReplayFormat
package import ReplayStore

// Appends from a region's outbox, which can arrive after that region has ceased to be the primary.

/// The next identity for a late write that comes without one; the origin is unique to this process.
private let nextLateIdentity = Lock(
    WriteIdentity(
        origin: RegionID(stringLiteral: "late.\(String(UInt64.random(in: 0 ... .max), radix: 16))"),
        incarnation: 0,
        sequence: 1
    )
)

extension ControlTarget {
    /// The regions that get an append from the outbox of `sender`, as far as this process knows them.
    package func regions(except sender: RegionID) throws(HoldfastError) -> [RegionID] {
        let all = try localMachine().configuration.regions
        guard all.contains(sender) else { throw .unknownRegion(sender) }
        guard all.count > 1 else {
            throw .invalid(field: "except", "The deployment has no other region than '\(sender)'. Add one first.")
        }
        return all.filter { $0 != sender }
    }

    /// Queues writes for all regions except their sender.
    ///
    /// `commutes`: Whether the writes can be applied in any order, so that late ones are delivered too.
    package func append(
        _ writes: AppendWrites,
        except sender: RegionID,
        commutes: Bool,
        ifEpoch: UInt64?,
        waitMilliseconds: Int64,
        as requeue: Requeue?
    ) async throws(HoldfastError) -> [AppendReceipt] {
        func append(to regions: [RegionID]) async throws(HoldfastError) -> [AppendReceipt] {
            // The primary's writes take the path of a plain append, and its epoch proves that they are not late.
            while case let machine = try localMachine(), machine.actingPrimary == sender {
                do throws(HoldfastError) {
                    return try await self.append(
                        writes,
                        to: regions,
                        ifEpoch: ifEpoch ?? machine.epoch,
                        waitMilliseconds: waitMilliseconds,
                        as: requeue
                    )
                } catch {
                    guard error.code == .staleEpoch, ifEpoch == nil else { throw error }
                    try await admitOutbox(of: sender, commutes: commutes)
                }
            }
            let outbox = OutboxSender(sender, commutes: commutes, isTable: false)
            return try await self.append(writes.withLateIdentities, from: outbox, to: regions, ifEpoch: ifEpoch)
        }
        let others = try regions(except: sender)
        try await admitOutbox(of: sender, commutes: commutes)
        let receipts = try await append(to: others)
        // A replica that lags learns of a new region only while it applies its append, and must repeat it for that one.
        let added = regions.filter { $0 != sender && !others.contains($0) }
        return added.isEmpty ? receipts : receipts + (try await append(to: added))
    }

    /// Queues writes from the outbox table of their origin.
    package func append(fromOutbox writes: [OutstandingWrite], to regions: [RegionID], commutes: Bool)
        async throws(HoldfastError)
    {
        let origin = if let write = writes.first { write.origin } else { try localMachine().actingPrimary }
        try await admitOutbox(of: origin, commutes: commutes)
        _ = try await append(writes, from: OutboxSender(origin, commutes: commutes, isTable: true), to: regions)
    }

    /// Checks that an outbox may relay its writes now, and records it if it is the primary's.
    private func admitOutbox(of sender: RegionID, commutes: Bool) async throws(HoldfastError) {
        let machine = try localMachine()
        guard commutes || !machine.leases.awaitsPrimary else { throw .outboxMustWait(code: .notLeader) }
        if machine.hasUnrecordedOutbox(in: sender) { try await commit(.recordOutbox(sender), by: .call) }
    }

    /// Queues writes by the command that recognises late ones, and logs those.
    private func append(
        _ writes: [OutstandingWrite],
        from sender: OutboxSender,
        to regions: [RegionID],
        ifEpoch: UInt64? = nil
    ) async throws(HoldfastError) -> [AppendReceipt] {
        try AppendCall.checkRegions(regions)
        let outcome = try await perform(appending: writes, to: regions) { frames in
            FailoverCommand.appendFromOutbox(regions, frames, sender).with(FailoverCommand.Context(ifEpoch: ifEpoch))
        }
        guard case .appended(let receipts) = outcome else { throw FailoverOutcome.wrong }
        let new = writes.count - (receipts.map(\.duplicates.count).min() ?? 0)
        guard let primary = machine?.actingPrimary, primary != sender.region, new > 0 else { return receipts }
        let held = new - (receipts.map(\.positions.count).max() ?? 0)
        logger.warning(
            held > 0
                ? "Writes of a former primary have arrived after the failover; they have become its dead letters"
                : "Writes of a former primary have arrived after the failover, and are delivered after newer ones",
            metadata: [
                "holdfast.origin": "\(sender.region)", "holdfast.entries": "\(held > 0 ? held : new)",
                "holdfast.primary": "\(primary)",
            ]
        )
        return receipts
    }
}

extension HoldfastError {
    /// The refusal of an outbox's writes until a restored deployment has its primary, because any could be a late one.
    static func outboxMustWait(code: Code) -> Self {
        Self(code: code, message: "The writes must stay in their outbox for now. \(FailoverMachine.namingAdvice)")
    }
}

extension AppendWrites {
    /// The writes, each with an identity, which a command needs.
    fileprivate var withLateIdentities: [OutstandingWrite] {
        switch self {
        case .known(let known): return known
        case .new(let new):
            let first = nextLateIdentity.withLock { next in
                defer { next.sequence += UInt64(new.count) }
                return next
            }
            return NewWrite.numbered(new, from: first)
        }
    }
}
