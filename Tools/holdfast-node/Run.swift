#if Server
import ArgumentParser
import Foundation
import Holdfast
import Logging
import Platform
import ServerAPI
import TextFormats
import UnixSignals

/// Runs a node with an HTTP API: on a local store, or as a replica.
struct Run: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        abstract: "Run a node until SIGTERM. This is the default verb.",
        discussion: """
            Without --etcd, the node serves the store in the directory; the first POST /configure creates one if there is \
            none. With --etcd, it is one of several replicas, and the leading one sends. The queues are sent to the \
            regions that --region or --config names. After SIGTERM the node writes everything to the disk, and ends.

            Beyond this machine, give the HTTP API a certificate and tokens. Otherwise everyone who reaches it can change \
            everything. Files that change are read again without a restart.

            Examples:
              holdfast-node ./data --region eu=http://127.0.0.1:9001/writes
              holdfast-node ./r1 --name r1 --etcd 127.0.0.1:2379 --listen 127.0.0.1:7001 \\
                --region eu=http://127.0.0.1:9001/writes
            """
    )

    @Argument(help: "The node's directory; created if it is missing.", completion: .directory)
    var directory: String
    @Option(help: "The node's name. A replica needs one, and must keep it after a restart (default: local).")
    var name: String?
    @Option(help: "The address or name, and the port, on which the HTTP API listens.")
    var listen = "127.0.0.1:7001"
    @Option(help: "The URL, or HOST:PORT, at which other machines reach the HTTP API (default: --listen).")
    var advertise: String?
    @Option(
        help: ArgumentHelp("A TOML file with the regions' URLs, headers and TLS files.", valueName: "file"),
        completion: .file()
    )
    var config: String?
    @OptionGroup(title: "The regions (each option can be repeated)")
    var regions: RegionOptions
    @OptionGroup(title: "The HTTP API")
    var credentials: CredentialOptions
    @OptionGroup(title: "The HTTP API's clients")
    var clients: ClientOptions
    @OptionGroup(title: "Replicas")
    var replica: EtcdOptions
    @OptionGroup(title: "Replicas")
    var retention: RetentionOptions

    func run() async throws {
        System.obeyEndingSignals()
        FileDescriptors.raiseLimit()
        // From here on, signals are queued until the program reads them.
        let signals = await UnixSignalsSequence(trapping: .sigint, .sigterm)
        let node = try node()
        do {
            try await run(node, until: signals)
        } catch let error as HoldfastError {
            node.logger.critical(
                "The \(replica.etcd == nil ? "node" : "replica") has ended",
                metadata: ["holdfast.error": "\(error)"]
            )
            throw ExitCode(error.code == .inUse || error.code == .logUnavailable ? 75 : 65)
        }
    }

    private func node() throws -> NodeProcess {
        guard name != nil || replica.etcd == nil else { throw ValidationError("A replica needs --name.") }
        let name = name ?? "local"
        // A name has the same rules as that of a region.
        guard RegionID(utf8: name.utf8) != nil else {
            throw ValidationError("'\(printable(name))' is not a valid --name: use 1 to 63 of A-Z a-z 0-9 . _ -")
        }
        try checkDirectory()
        var logger = Logger(label: "holdfast-node") { NodeLog(label: $0) }
        logger[metadataKey: "holdfast.member"] = "\(name)"
        let endpoint = try APIEndpoint(listen, advertise: advertise, credentials, clients)
        if let exposure = endpoint.exposure {
            logger.warning(
                "Other machines reach the HTTP API; give it a certificate and tokens: see 'Run on etcd'",
                metadata: ["holdfast.http": "\(listen)", "holdfast.exposure": "\(exposure)"]
            )
        }
        let file = try ConfigurationFile(config, beside: try regions.receivers())
        endpoint.credentials.logProblem(logger)
        return NodeProcess(
            name: name,
            directory: directory,
            endpoint: endpoint,
            configuration: file,
            deliveries: Deliveries(file.receivers, logger),
            certificates: [credentials.certificate, replica.certificate].compactMap(\.self),
            logger: logger
        )
    }

    /// Refuses a directory of the other kind of node, because a second store beside the first would hide its writes.
    private func checkDirectory() throws {
        let shown = printable(directory)
        guard !directory.isEmpty else {
            throw ValidationError("The directory has no name: give a path, such as ./data.")
        }
        if replica.etcd == nil, ["/replica", "/CURRENT"].contains(where: { FileSystem.exists(directory + $0) }) {
            throw ValidationError("'\(shown)' belongs to a replica. Add --etcd and --name, or use another directory.")
        }
        if replica.etcd != nil, FileSystem.exists(directory + "/" + DataFile.name),
            !FileSystem.exists(directory + "/replica")
        {
            throw ValidationError(
                "'\(shown)' has a local store, whose writes a replica would not send. Leave out --etcd, or move the store "
                    + "into a new cluster: holdfast-node restore '\(shown)' --to NEW --etcd \(printable(replica.etcd ?? ""))"
            )
        }
    }

    private func run(_ node: NodeProcess, until signals: UnixSignalsSequence) async throws {
        let isSignalled = try await withThrowingTaskGroup(of: Bool.self) { group in
            group.addTask {
                for await signal in signals {
                    node.logger.notice("Ending", metadata: ["holdfast.signal": "\(signal)"])
                    break
                }
                return true
            }
            group.addTask {
                try await serve(node)
                return false
            }
            defer { group.cancelAll() }
            return try await group.next() ?? true
        }
        if !isSignalled { throw ExitCode(70) }
    }

    private func serve(_ node: NodeProcess) async throws {
        guard let endpoints = replica.etcd else { return try await node.runLocal() }
        #if Etcd
        try await node.runReplica(endpoints, replica, retention)
        #else
        throw ValidationError(
            "This was built without etcd, so it cannot use '\(printable(endpoints))'. Build it with --traits Etcd."
        )
        #endif
    }
}
#endif
