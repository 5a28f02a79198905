package import HoldfastCore
internal import HoldfastPlatform
internal import HoldfastTextFormats
internal import RaftApply

/// Builds the status and the metrics of a node or of a plug.
package final class StatusReporter: Sendable {
    package let observer: StoreObserver
    let backend: any Backend
    let growth = Lock(QueueGrowth())
    private let receivers: Receivers
    private let contacts = ReplicaContacts()

    package init(_ backend: any Backend, _ receivers: Receivers, server: @escaping @Sendable () -> ServerState) {
        (self.backend, self.receivers) = (backend, receivers)
        observer = StoreObserver(backend, server: server)
    }

    /// Watches the disk, etcd's members and the other replicas, until the task is cancelled.
    package func run() async throws {
        try await withThrowingDiscardingTaskGroup { group in
            group.addTask { try await self.observer.watchDisk() }
            guard let replicated = backend.replicated, let peers = replicated.peers else { return }
            group.addTask { try await self.contacts.pollUntilCancelled(replicated, peers) }
            group.addTask { await peers.monitorLog() }
        }
    }

    /// Returns the status, together with the data from the store, so that a caller need not read that again.
    ///
    /// A scrape of the metrics waits less for the log, and does not ask the leader for the results of its deliveries.
    package func status(isScrape: Bool = false) async throws -> (status: ClusterStatus, facts: StoreFacts) {
        let progress = await backend.replicated?.progress(within: isScrape ? 1000 : 2000)
        let facts = try await observer.facts()
        var status = status(ofNode: facts)
        if let replicated = backend.replicated { await addLog(to: &status, replicated, progress) }
        guard let machine = facts.view.machine, let health = facts.health else { return (status, facts) }
        (status.epoch, status.actingPrimary) = (machine.epoch, machine.actingPrimary.rawValue)
        (status.configuration, status.awaitsPrimary) = (machine.configuration.json, machine.leases.awaitsPrimary)
        status.pendingFailover = machine.leases.closing.flatMap { $0.isHandover ? nil : $0.number }
        (status.backlog, status.totalLimitUse) = (health.backlog, health.totalPressure)
        if !health.skippedSuccessors.isEmpty { status.skippedSuccessors = health.skippedSuccessors.map(\.rawValue) }
        if !health.otherConcerns.isEmpty { status.concerns = health.otherConcerns }
        var sends = backend.isSending ? deliveries(facts.view.queues) : nil
        if sends == nil, !isScrape, let address = status.replicas.first(where: { $0.member == status.leader })?.address
        {
            sends = try? await backend.replicated?.peers?.get(address + "/deliveries", within: 2000).decoded()
        }
        status.regions = try facts.view.queues.map { queue in
            var region = region(queue, try machine.status(of: queue.region), facts, health)
            region.delivery = sends?.first { $0.region == region.region }
            region.hasAddress = sends.map { _ in region.delivery != nil }
            return region
        }
        return (status, facts)
    }

    private func status(ofNode facts: StoreFacts) -> ClusterStatus {
        let server = facts.server
        return ClusterStatus(
            member: backend.name,
            mode: backend.replicated == nil ? "local" : "replicated",
            version: server.version,
            needsCredentials: server.needsCredentials,
            exposure: server.exposure,
            credentialsProblem: server.credentialsProblem,
            configurationProblem: server.configurationProblem,
            declarationProblem: server.declaration?.differences(
                from: facts.view.machine?.configuration,
                facts.view.queues
            ),
            certificates: server.certificates.sorted { $0.key < $1.key }.map {
                .init(path: $0.key, validMs: $0.value * 1000 - System.wallMilliseconds)
            },
            disk: facts.space.map { .init(freeBytes: $0.free, totalBytes: $0.total) },
            diskDelay: observer.delay,
            refusal: facts.refusal.map { .init(code: "\($0.code)", message: $0.message) },
            appliedIndex: facts.view.index,
            lastIndex: 0,
            leader: backend.name
        )
    }

    private func addLog(to status: inout ClusterStatus, _ backend: ReplicaBackend, _ progress: ClusterProgress?) async {
        (status.lastIndex, status.leader) = (progress?.lastIndex, progress?.leader)
        status.log = ClusterStatus.Log(
            endpoints: backend.cluster.place.endpoints,
            prefix: backend.cluster.place.prefix,
            writeFailure: progress == nil ? nil : await backend.writeFailure(within: 1000),
            failure: progress == nil ? backend.logFailure : nil,
            members: backend.cluster.logServers
        )
        status.replicas = progress?.replicas ?? []
        for index in status.replicas.indices {
            status.replicas[index].contact = contacts.all[status.replicas[index].member]
        }
        status.commandVersion = backend.replica.stateMachine.version
        status.notices = backend.replica.upgradeNotice.map { [$0] }
    }

    private func region(_ queue: QueueStatistics, _ status: RegionStatus, _ facts: StoreFacts, _ health: Health)
        -> ClusterStatus.Region
    {
        let found = health.regions.first { $0.region == queue.region }
        let database = ClusterStatus.Database(
            isAwaited: health.awaitedRegions.contains(queue.region),
            finding: found?.databaseFinding,
            rowDifference: found?.rowDifference
        )
        return ClusterStatus.Region(
            region: queue.region.rawValue,
            role: status.role.rawValue,
            state: status.state.rawValue,
            head: queue.headPosition,
            next: queue.nextPosition,
            entries: queue.entries,
            accepted: queue.accepted,
            acknowledged: queue.acknowledged,
            drained: queue.drained,
            dropped: queue.dropped,
            dead: queue.dead,
            lost: queue.lost,
            oldestMs: queue.oldestMilliseconds(at: backend.time),
            attempts: queue.attempts > 0 ? queue.attempts : nil,
            isPaused: queue.isPaused,
            pauseReason: queue.pauseReason,
            needsResync: queue.needsResync,
            replay: (facts.replaySettings[queue.region] ?? .standard).members(queue.region).json,
            database: health.hasWAL ? database : nil,
            limitUse: found?.limitUse.map { $0.isFinite ? $0 : 1 },
            deadLetterSpace: found?.deadLetterSpace
        )
    }

    /// The last failed send to a region, until its first write has left the queue, for example as a dead letter.
    func lastFailure(of region: RegionID, _ queues: [QueueStatistics]) -> FailedSend? {
        guard let failure = backend.target?.consumers.status(of: region)?.lastFailure else { return nil }
        return queues.contains { $0.region == region && $0.headPosition <= failure.positions.lowerBound }
            ? failure : nil
    }

    /// The results of this process's sends to each region that has a receiver; `queues` are those that it delivers.
    package func deliveries(_ queues: [QueueStatistics]) -> [ClusterStatus.Delivery] {
        let consumers = backend.target?.consumers
        return receivers.current.keys.sorted().map { region in
            let counts = FailedSend.Reason.allCases.map { ($0.rawValue, consumers?.failedSends(to: region)[$0] ?? 0) }
            return ClusterStatus.Delivery(
                region: region.rawValue,
                failed: Dictionary(uniqueKeysWithValues: counts),
                failure: lastFailure(of: region, queues).map {
                    ClusterStatus.Failure(
                        reason: $0.reason,
                        message: $0.text,
                        first: $0.positions.lowerBound,
                        last: $0.positions.upperBound,
                        origin: $0.write?.origin.rawValue,
                        incarnation: $0.write?.incarnation,
                        sequence: $0.write?.sequence,
                        attempt: $0.attempt,
                        atMs: $0.at.milliseconds
                    )
                },
                blockedMs: consumers?.status(of: region)?.blockedMilliseconds
            )
        }
    }
}

/// The part of a node's status that comes from the HTTP server and its files.
package struct ServerState: Sendable {
    /// The URL of the API.
    package var address: String
    package var version: String
    /// Whether a client needs a token or a certificate.
    package var needsCredentials = false
    /// A warning if other machines can reach the API without both TLS and authentication; nil otherwise.
    package var exposure: String?
    /// What is wrong with the certificates or tokens; nil if nothing.
    package var credentialsProblem: String?
    /// Why the configuration file is not in use; nil if it is.
    package var configurationProblem: String?
    package var declaration: Declaration?
    /// The files of the certificates that this node presents or trusts, and when each expires, in seconds since 1970.
    package var certificates: [String: Int64] = [:]
    package var droppedLogLines: UInt64 = 0

    package init(address: String, version: String) { (self.address, self.version) = (address, version) }
}
