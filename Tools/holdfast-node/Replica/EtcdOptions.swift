#if Server
import ArgumentParser
import ToolOptions

/// The options that name a log in etcd, and make the node a replica.
struct EtcdOptions: ParsableArguments {
    @Option(
        help: "The client addresses of etcd's members, separated by commas. Without it, the node has a local store."
    )
    var etcd: String?
    @Option(help: "The prefix of the log's keys in etcd.")
    var prefix = "holdfast/"
    @Option(help: "The PEM file of the authority that signed etcd's certificates.")
    var authority: String?
    @Option(help: "The PEM file of this process's certificate for etcd.")
    var certificate: String?
    @Option(help: "The PEM file of the certificate's key.")
    var key: String?
    @Option(help: "The etcd user; the environment variable ETCD_PASSWORD has the password.")
    var user: String?

    func validate() throws {
        guard etcd == nil, prefix != "holdfast/" || [authority, certificate, key, user].contains(where: { $0 != nil })
        else { return }
        throw ValidationError(
            "--prefix, --authority, --certificate, --key and --user are for etcd. Add --etcd, or leave them out for a "
                + "local store. The options of the HTTP API begin with --http."
        )
    }
}

/// The options for the maintenance of a replica and its log.
struct RetentionOptions: ParsableArguments {
    @Option(
        help: "Publish a snapshot when the log has grown by this size, or by that of the last snapshot if it is larger."
    )
    var snapshotEvery = ByteCount(64 << 20)
    @Option(help: "A replica that is more bytes behind needs a snapshot.")
    var retainBytes = ByteCount(256 << 20)
    @Option(help: "The fewest applied entries that the log keeps, as far as they fit into 64 MiB.")
    var retainEntries: UInt64 = 4096
    @Option(help: "The interval at which the replica syncs, reports and maintains the log; without a unit, in ms.")
    var maintenance = NumberOrDuration<1>(milliseconds: 1000)
}
#endif
