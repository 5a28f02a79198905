#if Etcd
import ArgumentParser
import EtcdLog
import Foundation
import HoldfastCore
import HoldfastPlatform
import HoldfastServerAPI
import HoldfastServerCore
import HoldfastTextFormats
import HoldfastToolOptions
import Logging
import NIOCore
import NIOPosix
import RaftApply

extension NodeProcess {
    /// Runs a replica until the task is cancelled.
    func runReplica(_ endpoints: String, _ options: EtcdOptions, _ retention: RetentionOptions) async throws {
        // The etcd client and the state machine share one of the HTTP server's event loops, so that an append on that
        // loop needs no thread switch.
        let executor = ClosureExecutor { [loop = loops.next()] in loop.execute($0) }
        let configuration = options.configuration(endpoints)
        let log: EtcdLog
        do {
            log = try await withTaskExecutorPreference(executor) {
                try EtcdLog(configuration, logger: logger)
            }
        } catch let error as HoldfastError where error.code == .invalidConfiguration {
            throw ValidationError(printable(error.message))
        }
        if isWildcard(url: endpoint.base) {
            logger.warning(
                "Other replicas cannot fetch snapshots from a wildcard address; give this replica --advertise",
                metadata: ["holdfast.http": "\(endpoint.base)"]
            )
        }
        let client = ReplicaClient(credentials: endpoint.credentials, on: diagnosticLoop)
        let cluster = ClusterOnEtcd(
            log: log,
            snapshots: HTTPSnapshots(directory: directory + "/snapshots", base: endpoint.base, client),
            client: client,
            metrics: EtcdMetrics(tls: configuration.tls, on: diagnosticLoop)
        )
        try await closing(log.close) {
            let replica = retention.replica(name, logger, executor)
            let identity = try await waitForIdentity(of: cluster, replica)
            let machine = try await openStateMachine(of: log, identity: identity, replica)
            try await closing(machine.close) {
                try await serve(machine, cluster, replica)
            }
        }
    }

    private func openStateMachine(of log: EtcdLog, identity: [UInt8], _ replica: ReplicaOptions) async throws
        -> FailoverStateMachine
    {
        let path = directory + "/replica"
        do throws(HoldfastError) {
            return try await .open(at: path, cluster: identity, log: log, replica: replica, options: storeOptions)
        } catch {
            // A replica must not report to another log, so only this error can show which replica has the most.
            guard error.code == .logWentBack,
                let machine = await FailoverStateMachine.openWithoutLog(at: path, options: storeOptions)
            else { throw error }
            var error = error
            error.message +=
                " This replica has applied index \(machine.applied.index) of its own log. If that log is gone, keep "
                + "the directory, and follow 'etcd has lost data' in the runbook."
            await machine.close()
            throw error
        }
    }

    private func serve(_ machine: FailoverStateMachine, _ cluster: ClusterOnEtcd, _ options: ReplicaOptions)
        async throws
    {
        let log = cluster.log
        let replica = Replica(machine, log, transport: cluster.snapshots, options: options) { replica in
            try await deliver(from: ReplicatedController(replica).target)
        }
        let controller = ReplicatedController(replica)
        let ownName = NodeName(
            log: log,
            name: name,
            address: endpoint.base,
            receivers: receivers,
            pollIntervalMilliseconds: options.maintenanceMilliseconds
        )
        logger.notice(
            "Ready",
            metadata: ["holdfast.http": "\(endpoint.address)", "holdfast.index": "\(machine.applied.index)"]
        )
        try await withThrowingTaskGroup { group in
            group.addTask { try await replica.run() }
            group.addTask { try await serve(ReplicaBackend(controller, cluster)) }
            group.addTask { await controller.listen() }
            group.addTask { try await ownName.keepAlive() }
            for try await _ in group {}
        }
    }

    /// Returns the cluster ID of the log, and serves reads of the local state for as long as etcd does not respond.
    ///
    /// The replica itself does not run meanwhile, so it writes nothing to a log that may turn out to be another one.
    private func waitForIdentity(of cluster: ClusterOnEtcd, _ options: ReplicaOptions) async throws -> [UInt8] {
        let log = cluster.log
        if let stored = FailoverStateMachine.storedCluster(at: directory + "/replica") { log.expect(stored) }
        if let identity = await withTimeout(milliseconds: 1000, { try? await log.identity().cluster }) {
            return identity
        }
        try Task.checkCancellation()
        let machine = await FailoverStateMachine.openWithoutLog(at: directory + "/replica", options: storeOptions)
        let reader = machine.map {
            api(of: ReplicaBackend(ReplicatedController(Replica($0, log, options: options)), cluster))
        }
        // Otherwise `systemctl start` would wait for as long as etcd is down.
        ServiceManager.reportReady()
        var found: [UInt8] = []
        try await closing(
            { await machine?.close() },
            after: {
                found = try await gate.waitingForLog(reader: reader) { try await identity(of: log) }
            }
        )
        try Task.checkCancellation()
        return found
    }

    /// Returns the cluster ID of the log, retrying until etcd responds.
    private func identity(of log: EtcdLog) async throws -> [UInt8] {
        let outage = LogThrottle()
        while true {
            do throws(HoldfastError) {
                return try await log.identity().cluster
            } catch {
                guard error.code == .logUnavailable || error.code == .outcomeUnknown else { throw error }
                gate.noteLogFailure(error.message)
                if outage.admit() != nil {
                    logger.warning("The log cannot be reached; retrying", metadata: ["holdfast.error": "\(error)"])
                }
                try await Task.sleep(for: .milliseconds(500))
            }
        }
    }
}

extension EtcdOptions {
    func configuration(_ endpoints: String) -> EtcdConfiguration {
        var configuration = EtcdConfiguration(endpoints: endpoints.split(separator: ",").map(\.trimmingWhitespace))
        configuration.prefix = prefix
        if authority != nil || certificate != nil || key != nil {
            configuration.tls = EtcdConfiguration.TLS(
                authorityPath: authority,
                certificatePath: certificate,
                privateKeyPath: key
            )
        }
        if let user {
            // A secret that was made from a file often ends with a line feed. A space can be part of a password.
            var password = System.variable("ETCD_PASSWORD") ?? ""
            while password.last?.isNewline == true { password.removeLast() }
            configuration.credentials = EtcdConfiguration.Credentials(user: user, password: password)
        }
        return configuration
    }
}

extension RetentionOptions {
    fileprivate func replica(_ name: String, _ logger: Logger, _ executor: any TaskExecutor) -> ReplicaOptions {
        var options = ReplicaOptions(name: name)
        options.snapshotEveryBytes = snapshotEvery.bytes
        options.logRetainedBytes = retainBytes.bytes
        options.logRetainedEntries = retainEntries
        options.maintenanceMilliseconds = maintenance.milliseconds
        options.logger = logger
        options.executor = executor
        return options
    }
}
#endif
