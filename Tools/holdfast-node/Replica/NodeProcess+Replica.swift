#if Etcd
import ArgumentParser
import EtcdLog
import Foundation
import Holdfast
import Logging
import NIOCore
import NIOPosix
import Platform
import RaftApply
import ServerAPI
import TextFormats
import ToolOptions

extension NodeProcess {
    /// Runs a replica until the task is cancelled.
    func runReplica(_ endpoints: String, _ options: EtcdOptions, _ retention: RetentionOptions) async throws {
        // The etcd client and the state machine share one of the HTTP server's event loops, so that an append on that
        // loop needs no thread switch.
        let executor = HandedExecutor { [loop = loops.next()] in loop.execute($0) }
        let log: EtcdLog
        do {
            log = try await withTaskExecutorPreference(executor) {
                try EtcdLog(options.configuration(endpoints), logger: logger)
            }
        } catch let error as HoldfastError where error.code == .invalidConfiguration {
            throw ValidationError(printable(error.message))
        }
        try await closing(log.close) {
            let cluster = try await identity(of: log)
            try FileManager.default.createDirectory(atPath: directory, withIntermediateDirectories: true)
            let replica = retention.replica(name, logger, executor)
            let machine = try await FailoverStateMachine.open(
                at: directory + "/replica",
                cluster: cluster,
                log: log,
                replica: replica,
                options: storeOptions
            )
            try await closing(machine.close) {
                try await serve(machine, log, replica)
            }
        }
    }

    private func serve(_ machine: FailoverStateMachine, _ log: EtcdLog, _ options: ReplicaOptions) async throws {
        let snapshots = HTTPSnapshots(directory: directory + "/snapshots", endpoint)
        let replica = Replica(machine, log, transport: snapshots, options: options) { replica in
            try await RegionReplays(ReplicatedController(replica).target, member: name, deliveries, shutdown).run()
        }
        let controller = ReplicatedController(replica)
        let cluster = ClusterOnEtcd(
            log: log,
            snapshots: snapshots,
            client: ReplicaClient(credentials: endpoint.credentials)
        )
        let ownName = NodeName(
            log: log,
            name: name,
            address: endpoint.base,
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
            group.addTask { try await ownName.keep() }
            for try await _ in group {}
        }
    }

    /// Returns the cluster ID of the log, retrying until etcd responds.
    private func identity(of log: EtcdLog) async throws -> [UInt8] {
        let outage = LogThrottle()
        while true {
            do throws(HoldfastError) {
                return try await log.identity().cluster
            } catch {
                guard error.code == .logUnavailable || error.code == .outcomeUnknown else { throw error }
                if outage.admit() != nil {
                    logger.warning("etcd is not responding; retrying", metadata: ["holdfast.error": "\(error)"])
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
            let password = ProcessInfo.processInfo.environment["ETCD_PASSWORD"] ?? ""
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
