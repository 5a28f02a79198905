#if Etcd
import ArgumentParser
import EtcdLog
import Foundation
import Holdfast
import HTTPTransport
import Logging
import NIOCore
import NIOPosix
import Platform
import RaftApply
import TextFormats
import ToolOptions
import UnixSignals

/// Runs one replica with an HTTP API.
struct Run: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        abstract: "Run one replica until SIGTERM. This is the default verb.",
        discussion: """
            The store is in DIR. The leading replica sends the queues to the regions that --region names. After SIGTERM the \
            replica writes everything to the disk, and ends.

            Beyond this machine, give the HTTP API a certificate and tokens. Otherwise everyone who reaches it can change \
            everything. Files that change are read again without a restart.

            Example:
              holdfast-node ./r1 --name r1 --etcd 127.0.0.1:2379 --listen 127.0.0.1:7001 \\
                --region eu=http://127.0.0.1:9001/writes
            """
    )

    @Argument(help: "The replica's directory; created if it is missing.", completion: .directory)
    var directory: String
    @Option(help: "The replica's name; it must stay the same after a restart.")
    var name: String
    @Option(help: "The client addresses of etcd's members, separated by commas.")
    var etcd: String
    @Option(help: "The prefix of the log's keys in etcd.")
    var prefix = "holdfast/"
    @Option(help: "The address or name, and the port, on which the HTTP API listens.")
    var listen = "127.0.0.1:7001"
    @Option(help: "The URL, or HOST:PORT, at which other replicas reach the HTTP API (default: --listen).")
    var advertise: String?
    @Option(help: "The PEM file of the authority that signed etcd's certificates.")
    var authority: String?
    @Option(help: "The PEM file of this process's certificate for etcd.")
    var certificate: String?
    @Option(help: "The PEM file of the certificate's key.")
    var key: String?
    @Option(help: "The etcd user; the environment variable ETCD_PASSWORD has the password.")
    var user: String?
    @Option(help: "Publish a snapshot each time that the log has grown by this size.")
    var snapshotEvery = ByteCount(64 << 20)
    @Option(help: "A replica that is more bytes behind needs a snapshot.")
    var retainBytes = ByteCount(256 << 20)
    @Option(help: "The fewest applied entries that the log keeps.")
    var retainEntries: UInt64 = 4096
    @Option(help: "The interval at which the replica syncs, reports and maintains the log; without a unit, in ms.")
    var maintenance = NumberOrDuration<1>(milliseconds: 1000)
    @OptionGroup(title: "The regions (each option can be repeated)")
    var regions: RegionOptions
    @OptionGroup(title: "The HTTP API")
    var credentials: CredentialOptions
    @OptionGroup(title: "The HTTP API's clients")
    var clients: ClientOptions

    func run() async throws {
        System.obeyEndingSignals()
        FileDescriptors.raiseLimit()
        // From here on, signals are queued until the program reads them.
        let signals = await UnixSignalsSequence(trapping: .sigint, .sigterm)
        var logger = Logger(label: "holdfast-node") { NodeLog(label: $0) }
        logger[metadataKey: "holdfast.member"] = "\(name)"
        do {
            try await run(signals, logger)
        } catch let error as HoldfastError {
            logger.critical("The replica has ended", metadata: ["holdfast.error": "\(error)"])
            throw ExitCode(error.code == .inUse || error.code == .logUnavailable ? 75 : 65)
        }
    }

    private func run(_ signals: UnixSignalsSequence, _ logger: Logger) async throws {
        let endpoint = try APIEndpoint(listen, advertise: advertise, credentials, clients)
        if let exposure = endpoint.exposure {
            logger.warning(
                "Other machines reach the HTTP API; give it a certificate and tokens: see 'Run on etcd'",
                metadata: ["holdfast.http": "\(listen)", "holdfast.exposure": "\(exposure)"]
            )
        }
        // A name has the same rules as that of a region.
        guard RegionID(utf8: name.utf8) != nil else {
            throw ValidationError("'\(printable(name))' is not a valid --name: use 1 to 63 of A-Z a-z 0-9 . _ -")
        }
        let sinks = try regions.sinks()
        endpoint.credentials.logProblem(logger)
        // The log, short requests and the state machine share one event loop, so that an append changes no thread.
        let loop = MultiThreadedEventLoopGroup.singleton.next()
        let executor = HandedExecutor { loop.execute($0) }
        let log: EtcdLog
        do {
            log = try await withTaskExecutorPreference(executor) { try EtcdLog(etcdConfiguration(), logger: logger) }
        } catch let error as HoldfastError where error.code == .invalidConfiguration {
            throw ValidationError(printable(error.message))
        }
        let ended = try await withThrowingTaskGroup(of: Bool.self) { group in
            group.addTask {
                for await signal in signals {
                    logger.notice("Ending", metadata: ["holdfast.signal": "\(signal)"])
                    break
                }
                return true
            }
            group.addTask {
                try await serve(log, on: loop, executor, endpoint, sinks, logger)
                return false
            }
            defer { group.cancelAll() }
            return try await group.next() ?? true
        }
        await log.close()
        if !ended { throw ExitCode(70) }
    }

    /// Runs the replica and its HTTP API until the task is cancelled.
    private func serve(
        _ log: EtcdLog,
        on loop: any EventLoop,
        _ executor: any TaskExecutor,
        _ endpoint: APIEndpoint,
        _ sinks: [RegionID: HTTPSink],
        _ logger: Logger
    ) async throws {
        let cluster = try await Self.cluster(of: log, logger)
        try FileManager.default.createDirectory(atPath: directory, withIntermediateDirectories: true)
        var storeOptions = StoreOptions.standard
        storeOptions.logger = logger
        let stateMachine = try await FailoverStateMachine.open(
            at: directory + "/replica",
            cluster: cluster,
            options: storeOptions
        )
        let snapshots = HTTPSnapshots(directory: directory + "/snapshots", endpoint)
        let deliveries = Deliveries(Array(sinks.keys), logger)
        let replica = Replica(stateMachine, log, transport: snapshots, options: options(logger, executor)) { replica in
            try await RegionReplays(sinks: sinks, deliveries: deliveries).run(on: replica)
        }
        let api = NodeAPI(
            replica: replica,
            controller: ReplicatedController(replica),
            log: log,
            snapshots: snapshots,
            deliveries: deliveries,
            endpoint: endpoint
        )
        let ownName = NodeName(
            log: log,
            name: name,
            address: endpoint.base,
            lookEveryMilliseconds: maintenance.milliseconds
        )
        logger.notice(
            "Ready",
            metadata: ["holdfast.http": "\(listen)", "holdfast.index": "\(stateMachine.applied.index)"]
        )
        do {
            try await withThrowingTaskGroup { group in
                group.addTask { try await replica.run() }
                group.addTask { try await api.run(on: loop) }
                group.addTask { await api.controller.listen { api.failovers.count($0) } }
                group.addTask { try await api.history.follow(api.controller) }
                group.addTask { try await ownName.keep() }
                group.addTask { try await endpoint.credentials.follow(logger) }
                for try await _ in group {}
            }
        } catch {
            await stateMachine.close()
            // If the process was asked to end, this is no failure.
            guard Task.isCancelled else { throw error }
            return
        }
        await stateMachine.close()
    }

    /// The identity of the log; waits until etcd answers.
    private static func cluster(of log: EtcdLog, _ logger: Logger) async throws -> [UInt8] {
        let outage = Seldom()
        while true {
            do throws(HoldfastError) {
                return try await log.identity().cluster
            } catch {
                guard error.code == .logUnavailable || error.code == .outcomeUnknown else { throw error }
                if outage.turn() != nil {
                    logger.warning("etcd does not answer; trying again", metadata: ["holdfast.error": "\(error)"])
                }
                try await Task.sleep(for: .milliseconds(500))
            }
        }
    }

    private func etcdConfiguration() throws -> EtcdConfiguration {
        var configuration = EtcdConfiguration(endpoints: etcd.split(separator: ",").map(\.trimmingWhitespace))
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

    private func options(_ logger: Logger, _ executor: any TaskExecutor) -> ReplicaOptions {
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
