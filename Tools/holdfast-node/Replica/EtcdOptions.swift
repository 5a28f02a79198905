#if Server
import ArgumentParser
import HoldfastToolOptions

/// The command-line options that locate a replicated log in etcd, and make the node a replica.
struct EtcdOptions: ParsableArguments {
    @Option(
        help: """
            Run as a replica, using these comma-separated etcd endpoints. Without this option, the node has a \
            local store.
            """
    )
    var etcd: String?
    @Option(help: "The prefix of the log's keys in etcd.")
    var prefix = "holdfast/"
    @Option(help: "The PEM file of the certificate authority that signed etcd's certificates.")
    var authority: String?
    @Option(help: "The PEM file of the client certificate for etcd.")
    var certificate: String?
    @Option(help: "The PEM file of the private key for --certificate.")
    var key: String?
    @Option(help: "The etcd user. The password is read from the environment variable ETCD_PASSWORD.")
    var user: String?

    func validate() throws {
        guard etcd == nil, prefix != "holdfast/" || [authority, certificate, key, user].contains(where: { $0 != nil })
        else { return }
        throw ValidationError(
            """
            --prefix, --authority, --certificate, --key and --user apply only to etcd. Add --etcd, or omit them \
            for a local store. The options of the HTTP API start with --http.
            """
        )
    }
}

/// The options for the maintenance of a replica and its log.
struct RetentionOptions: ParsableArguments {
    @Option(
        help: """
            Publish a snapshot when the log has grown by this size, or by the size of the last snapshot if that is \
            larger.
            """
    )
    var snapshotEvery = ByteCount(64 << 20)
    @Option(
        help: "How much of the log to keep for lagging replicas. A replica that falls further behind needs a snapshot."
    )
    var retainBytes = ByteCount(256 << 20)
    @Option(help: "The minimum number of applied entries that the log keeps, up to 64 MiB in total.")
    var retainEntries: UInt64 = 4096
    @Option(
        help:
            "How often the replica syncs, reports its progress and maintains the log. A bare number means milliseconds."
    )
    var maintenance = NumberOrDuration<1>(milliseconds: 1000)
}
#endif
