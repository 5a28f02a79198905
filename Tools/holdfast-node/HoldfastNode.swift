import ArgumentParser

#if Etcd
import ToolOptions

/// `holdfast-node`: runs one replica of a controller on an etcd cluster, or shows the status of all replicas.
@main struct HoldfastNode: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "holdfast-node",
        abstract: "Run one replica of a failover controller on an etcd cluster.",
        discussion: """
            Without a verb it runs a replica: 'holdfast-node help run' has the options.

            Examples:
              holdfast-node ./r1 --name r1 --etcd 127.0.0.1:2379 --listen 127.0.0.1:7001 \\
                --region eu=http://127.0.0.1:9001/writes
              holdfast-node status --node http://127.0.0.1:7001
            """,
        subcommands: [Run.self, Status.self],
        defaultSubcommand: Run.self
    )

    static func main() async {
        let words = Array(CommandLine.arguments.dropFirst())
        // The directory of a replica may have the same name as a subcommand.
        let isReplica = (try? Run.parse(words)) != nil
        let arguments = isReplica ? ["run"] + words : words
        if let command = try? parseAsRoot(arguments) {
            do { try command.checkRepeatedOptions(in: arguments) } catch { exit(withError: error) }
        }
        await main(arguments)
    }
}
#else
/// The program in a build without etcd, which only says how to build it.
@main struct HoldfastNode: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "holdfast-node",
        abstract: "Run one replica of a failover controller on an etcd cluster."
    )

    func run() throws {
        throw ValidationError(
            "This was built without etcd. Build it with: swift build --traits Etcd,ServiceLifecycleSupport"
        )
    }
}
#endif
