import ArgumentParser
import HoldfastCore
import HoldfastPlatform
import HoldfastToolOptions

#if Server
/// `holdfast-node`: serves a local store or a replica over HTTP, or shows the status of a node.
@main struct HoldfastNode: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "holdfast-node",
        abstract: "Serve a store over HTTP and deliver its queues, standalone or replicated on etcd.",
        discussion: """
            Without a subcommand, this runs a node. See 'holdfast-node help run' for the options. The exit codes \
            are those that 'holdfast --help' lists.

            Examples:
              holdfast-node ./data --region eu=http://127.0.0.1:9001/writes
              holdfast-node ./r1 --name r1 --etcd 127.0.0.1:2379 --listen 127.0.0.1:7001 \\
                --region eu=http://127.0.0.1:9001/writes
              holdfast-node status --node http://127.0.0.1:7001
            """,
        version: programVersion,
        subcommands: [Run.self, Status.self, Restore.self, CheckConfig.self],
        defaultSubcommand: Run.self
    )

    static func main() async {
        System.ignoreSignals()
        FileDescriptors.occupyStandard()
        let words = Array(CommandLine.arguments.dropFirst())
        do {
            if words == [TOMLProcess.argument] { try TOMLProcess.main() } else { try await run(words) }
        } catch {
            guard error is Failure || error is HoldfastError || error is SystemError else { exit(withError: error) }
            let failure = Failure(error)
            // If standard error cannot be written, the message cannot be shown at all.
            try? File(adopting: 2, path: "standard error").write(Array("holdfast-node: \(failure.message)\n".utf8))
            exit(withError: ExitCode(failure.status.rawValue))
        }
    }

    private static func run(_ words: [String]) async throws {
        var command = try command(in: words)
        if var command = command as? any AsyncParsableCommand { try await command.run() } else { try command.run() }
    }

    /// Parses the arguments of the program.
    static func command(in words: [String]) throws -> any ParsableCommand {
        // If the arguments parse as `run` with --etcd, the first word is a replica's directory even if it is the name
        // of a subcommand. For a local node, such a directory must be written as a path, such as './status'.
        let isReplica = (try? Run.parse(words))?.replica.etcd != nil
        return try checkedCommand(in: isReplica ? ["run"] + words : words)
    }
}
#else
/// A stub for builds without the `Server` trait, which only explains how to build the real program.
@main struct HoldfastNode: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "holdfast-node",
        abstract: "Serve a store over HTTP and deliver its queues, standalone or replicated on etcd.",
        version: programVersion
    )

    func run() throws {
        throw ValidationError(
            """
            This build does not include the server. Rebuild with 'swift build --traits Server', or with '--traits \
            Etcd' to run replicas.
            """
        )
    }
}
#endif
