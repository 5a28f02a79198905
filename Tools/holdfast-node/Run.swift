#if Server
import ArgumentParser
import Foundation
import HTTPTransport
import HoldfastCore
import HoldfastPlatform
import HoldfastServerAPI
import HoldfastServerCore
import HoldfastTextFormats
import HoldfastToolOptions
import Logging
import NIOPosix
import UnixSignals

/// Runs a node with an HTTP API: on a local store, or as a replica.
struct Run: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        abstract: "Run a node until SIGTERM.",
        discussion: """
            Without --etcd, the node serves the local store in the directory. If there is none, the first POST \
            /configure creates it, unless --deployment or the file of --config declares the deployment. \
            With --etcd, the node is one of several replicas, and only the leader delivers the \
            queues. Each queue is delivered to the URL that --region or --config gives for its region. On SIGTERM, the \
            node finishes the requests and sends that it has begun, and exits.

            Without tokens or client certificates, the HTTP API listens only on loopback, and serves only the node's \
            user and root. For other machines, give it a certificate and tokens. Certificate, token and configuration \
            files are reloaded when they change, without a restart. SIGHUP also reloads the configuration file.

            Examples:
              holdfast-node ./data --region eu=http://127.0.0.1:9001/writes
              holdfast-node ./r1 --name r1 --etcd 127.0.0.1:2379 --listen 127.0.0.1:7001 \\
                --region eu=http://127.0.0.1:9001/writes
            """
    )

    @Argument(help: "The node's directory; created if it is missing.", completion: .directory)
    var directory: String
    @Option(
        help: "The node's name. A replica requires a unique name that stays the same across restarts (default: local)."
    )
    var name: String?
    @Option(help: "The HOST:PORT on which the HTTP API listens.")
    var listen = "127.0.0.1:7001"
    @Option(help: "The URL, or HOST:PORT, at which other machines reach the HTTP API (default: --listen).")
    var advertise: String?
    @Option(help: "A second HOST:PORT, for the probes and /metrics only. It has no TLS, and needs no token.")
    var probeListen: String?
    @Option(help: "The format of the log on standard error.")
    var logFormat = NodeLog.Format.text
    @Option(
        help: ArgumentHelp(
            "If there is no deployment yet, create one with these comma-separated regions. The first is the primary.",
            valueName: "regions"
        )
    )
    var deployment: String?
    @Option(
        help: ArgumentHelp(
            "A TOML file with the regions' URLs, headers and TLS files, and the first deployment.",
            valueName: "file"
        ),
        completion: .file()
    )
    var config: String?
    @Flag(help: "Under write-ahead replication, leave the readmission of demoted regions to an operator.")
    var noReadmit = false
    @OptionGroup(title: "Regions (each option can be repeated)")
    var regions: RegionOptions
    @OptionGroup(title: "TLS and tokens of the HTTP API")
    var credentials: CredentialOptions
    @OptionGroup(title: "Clients of the HTTP API")
    var clients: ClientOptions
    @OptionGroup(title: "Replicas")
    var replica: EtcdOptions
    @OptionGroup(title: "Replicas")
    var retention: RetentionOptions

    /// The signals with which scripts and sidecars ask a server to reload its files or to reopen its log.
    private static let reloadSignals: [UnixSignal] = [.sighup, .sigusr1, .sigusr2]

    func run() async throws {
        System.enableTerminationSignals()
        FileDescriptors.raiseLimit()
        // From here on, these signals do not kill the process, but are buffered until it reads them from `signals`.
        let signals = await UnixSignalsSequence(trapping: [.sigint, .sigterm] + Self.reloadSignals)
        LoggingSystem.bootstrap { [logFormat] in NodeLog(label: $0, format: logFormat) }
        collectLibraryMetrics()
        defer { LogOutput.standardError.flush() }
        var logger = Logger(label: "holdfast-node")
        logger[metadataKey: "holdfast.member"] = "\(name ?? "local")"
        do {
            try await run(try node(logger), until: signals)
        } catch {
            if error is ExitCode || error is ValidationError && logFormat == .text { throw error }
            let failure = Failure(error)
            logger.critical(
                "The \(replica.etcd == nil ? "node" : "replica") has ended",
                metadata: ["holdfast.error": "\(failure.message)"]
            )
            throw ExitCode(failure.status.rawValue)
        }
    }

    /// Loads the certificates and the tokens of the HTTP API.
    func endpoint() throws -> APIEndpoint {
        try APIEndpoint(listen, advertise: advertise, isReplica: replica.etcd != nil, credentials, clients)
    }

    private func node(_ logger: Logger) throws -> NodeProcess {
        guard name != nil || replica.etcd == nil else { throw ValidationError("A replica needs --name.") }
        let name = name ?? "local"
        // Node names follow the same rules as region names.
        guard RegionID(utf8: name.utf8) != nil else {
            throw ValidationError(
                "'\(printable(name))' is not a valid --name: use 1 to 63 characters from A-Z a-z 0-9 . _ -"
            )
        }
        try checkDirectory()
        let endpoint = try endpoint()
        if let exposure = endpoint.exposure {
            logger.warning(
                """
                Other machines reach the HTTP API, which is not fully protected; give it a certificate and tokens \
                (see Documentation/Server.md)
                """,
                metadata: ["holdfast.http": "\(listen)", "holdfast.exposure": "\(exposure)"]
            )
        }
        if let path = credentials.tokens {
            logger.notice("Clients need a token", metadata: ["holdfast.path": "\(path)"])
        }
        let file = try ConfigurationFile(config, beside: try regions.settings(declaring: deployment))
        endpoint.credentials.logProblem(logger)
        return NodeProcess(
            name: name,
            directory: directory,
            endpoint: endpoint,
            probeAddress: try probeListen.map(ListenAddress.init),
            gate: StartupGate(name),
            configuration: file,
            receivers: file.receivers,
            readmits: !noReadmit,
            etcdTLS: HTTPClientTLS(authorityPath: replica.authority, certificatePath: replica.certificate),
            logger: logger,
            loops: MultiThreadedEventLoopGroup(numberOfThreads: clients.threadCount)
        )
    }

    /// Throws if a local node is given a replica's directory, or a replica is given the directory of a local store.
    ///
    /// The node would otherwise create a second store there, and never deliver the writes in the first.
    private func checkDirectory() throws {
        let shown = printable(directory)
        guard !directory.isEmpty else {
            throw ValidationError("The directory argument is empty. Give a path, such as ./data.")
        }
        if replica.etcd == nil, ["/replica", "/CURRENT"].contains(where: { FileSystem.exists(directory + $0) }) {
            throw ValidationError("'\(shown)' belongs to a replica. Add --etcd and --name, or use another directory.")
        }
        if replica.etcd != nil, FileSystem.exists(directory + "/" + DataFile.name),
            !FileSystem.exists(directory + "/replica")
        {
            throw ValidationError(
                """
                '\(shown)' has a local store, whose writes a replica would not deliver. Omit --etcd, or migrate \
                the store into a new cluster: holdfast-node restore '\(shown)' --to NEW --etcd ENDPOINTS
                """
            )
        }
    }

    private func run(_ node: NodeProcess, until signals: UnixSignalsSequence) async throws {
        let isSignalled = try await withThrowingTaskGroup(of: Bool.self) { group in
            group.addTask {
                for await signal in signals {
                    guard !Self.reloadSignals.contains(signal) else {
                        node.logger.notice("A reload was requested", metadata: ["holdfast.signal": "\(signal)"])
                        node.configuration.requestReload()
                        continue
                    }
                    node.logger.notice("Ending", metadata: ["holdfast.signal": "\(signal)"])
                    await drain(node)
                    break
                }
                return true
            }
            group.addTask {
                try await node.run { try await serve(node) }
                return false
            }
            defer { group.cancelAll() }
            return try await group.next() ?? true
        }
        if !isSignalled { throw ExitCode(70) }
    }

    /// Lets requests and sends finish, and sets the deadline of the whole shutdown.
    private func drain(_ node: NodeProcess) async {
        let delay = clients.shutdownDelay.milliseconds
        // The last second is for giving up the leadership and closing the store. Exiting without either is safe: every
        // acknowledged write is durable, and the leader's lease expires.
        let seconds = Double(delay + Shutdown.graceMilliseconds) / 1000 + 1
        Thread.detachNewThread {
            Thread.sleep(forTimeInterval: seconds)
            node.logger.warning("The shutdown has reached its deadline; exiting without waiting for etcd or the disk")
            _exit(0)
        }
        await node.shutdown.run(delayMilliseconds: delay, watching: node.requests)
    }

    private func serve(_ node: NodeProcess) async throws {
        guard replica.etcd != nil else { return try await node.runLocal() }
        #if Etcd
        try await node.runReplica(replica.etcd ?? "", replica, retention)
        #else
        throw ValidationError(
            "This build has no etcd support, so it cannot use --etcd. Rebuild with --traits Etcd."
        )
        #endif
    }
}
#endif
