import ArgumentParser
import Foundation
import TextFormats
import ToolOptions

#if Server
/// `holdfast-node`: serves a local store or a replica over HTTP, or shows the status of a node.
@main struct HoldfastNode: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "holdfast-node",
        abstract: "Serve a store over HTTP and send its queues: alone, or as a replica on etcd.",
        discussion: """
            Without a verb it runs a node: 'holdfast-node help run' has the options.

            Examples:
              holdfast-node ./data --region eu=http://127.0.0.1:9001/writes
              holdfast-node ./r1 --name r1 --etcd 127.0.0.1:2379 --listen 127.0.0.1:7001 \\
                --region eu=http://127.0.0.1:9001/writes
              holdfast-node status --node http://127.0.0.1:7001
            """,
        version: programVersion,
        subcommands: [Run.self, Status.self, Restore.self],
        defaultSubcommand: Run.self
    )

    static func main() async {
        let words = Array(CommandLine.arguments.dropFirst())
        // The directory of a replica may have the same name as a subcommand. A local node needs './status' for that.
        let isReplica = (try? Run.parse(words))?.replica.etcd != nil
        let arguments = isReplica ? ["run"] + words : words
        if let command = try? parseAsRoot(arguments) {
            do { try command.checkRepeatedOptions(in: arguments) } catch { exit(withError: error) }
        }
        await main(arguments)
    }
}

extension ExitCode {
    /// Writes a message to standard error.
    init(_ code: Int32, reporting message: String) {
        // If standard error cannot be written, the message cannot be shown at all.
        try? FileHandle.standardError.write(contentsOf: Data("holdfast-node: \(printable(message))\n".utf8))
        self.init(code)
    }
}
#else
/// The program in a build without the HTTP server, which only says how to build it.
@main struct HoldfastNode: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "holdfast-node",
        abstract: "Serve a store over HTTP and send its queues: alone, or as a replica on etcd.",
        version: programVersion
    )

    func run() throws {
        throw ValidationError(
            "This was built without the server. Build it with: swift build --traits Server. For replicas, use --traits Etcd."
        )
    }
}
#endif
