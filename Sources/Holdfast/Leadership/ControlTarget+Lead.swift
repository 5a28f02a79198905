private import Platform
package import RegionFailover
internal import ReplayFormat
package import ReplayStore

// What both controllers do for the writers of the regions.

extension ControlTarget {
    /// The machine as this process knows it; throws if it cannot change any more.
    func present() throws(HoldfastError) -> FailoverMachine {
        try store.checkUsable()
        guard let machine else {
            throw HoldfastError(code: .notConfigured, message: "The log has no deployment yet. Configure it first.")
        }
        return machine
    }

    /// Answers the request for a lease.
    package func lease(_ request: LeaseRequest) async throws(HoldfastError) -> Lease {
        let region = request.region
        guard try present().configuration.regions.contains(region) else { throw .unknownRegion(region) }
        // The answer is right also if these steps fail, such as on a full disk. The next request tries again.
        _ = try? await perform(.heartbeat(region), adding: [])
        if let step = leases.confirmation(by: request, try present()) {
            _ = try? await execute(step, by: "a lease request")
        }
        await endOverdueClosing()
        // A refusal is safe from any state.
        let known = try present()
        var lease = Lease(known.lease(for: region) == nil ? known : try await newest(), for: region)
        if lease.validMilliseconds > 0, lease.lead.epoch > 1 { lease.backlog = try await backlog(of: lease.lead) }
        return lease
    }

    /// The length of the primary's queue, if its first write was queued before the promotion.
    ///
    /// Later writes do not count: a former primary can relay one at any time, and it may never apply.
    private func backlog(of lead: Lead) async throws(HoldfastError) -> UInt64? {
        try await read { (view) throws(HoldfastError) in
            guard !view.superblock.hasWAL, let row = try view.regionRow(lead.region), row.entries > 0 else {
                return nil
            }
            // A deployment without a history does not know the time of the promotion.
            let promoted = view.retainedChanges().changes.last { $0.event.lead != nil }?.event.at
            return promoted.map { row.oldestEnqueuedAt <= $0 } ?? true ? row.entries : nil
        }
    }

    /// The lead, once its epoch is above `epoch`, or after the time.
    package func lead(after epoch: UInt64?, within milliseconds: Int64) async throws(HoldfastError) -> Lead {
        let end = System.elapsedMilliseconds + milliseconds
        while true {
            let version = leases.promotions.version(of: nil)
            let (lead, left) = (Lead(try present()), end - System.elapsedMilliseconds)
            // A replica can be behind the caller.
            guard let epoch, lead.epoch <= epoch, left > 0, !Task.isCancelled else { return lead }
            // Only a standalone controller signals its promotions.
            await leases.promotions.wait(for: nil, after: version, atMost: min(left, isReplica ? 20 : 1000))
        }
    }

    /// The present lead and each later one, until the store is closed.
    package var leads: AsyncStream<Lead> {
        let last = Lock<UInt64?>(nil)
        return AsyncStream {
            while !Task.isCancelled {
                do throws(HoldfastError) {
                    let epoch = last.withLock { $0 }
                    let lead = try await self.lead(after: epoch, within: 60_000)
                    guard lead.epoch > epoch ?? 0 else { continue }
                    last.withLock { $0 = lead.epoch }
                    return lead
                } catch {
                    // A replica gets its deployment later, and closes a store when it takes a snapshot.
                    guard error.code == .notConfigured || self.isReplica && (try? self.store.checkUsable()) != nil
                    else { return nil }
                    try? await Task.sleep(for: .milliseconds(100))
                }
            }
            return nil
        }
    }

    /// Holds back an append for the target of a handover without leases, since nothing else stops its writer.
    package func waitOutHandover(to regions: [RegionID]) async {
        while let record = machine?.leases, let closing = record.closing, !record.needsClosing, now <= closing.deadline,
            closing.successor.map(regions.contains) == true, (try? await Task.sleep(for: .milliseconds(2))) != nil
        {}
    }
}
