#if Server
import ArgumentParser
import Holdfast
import ServerAPI
import TextFormats

/// The `check-config` subcommand, which reads a configuration file as a starting node would.
struct CheckConfig: ParsableCommand {
    static let configuration = CommandConfiguration(
        abstract: "Check a configuration file without starting a node.",
        discussion: """
            This also checks the files and the environment variables that the file names, so run it as the node's \
            user and with the node's environment. It opens no store and no connection. The exit code is 0 for a valid \
            file, and 64 otherwise.

            Example:
              holdfast-node check-config regions.toml
            """
    )

    @Argument(help: "The TOML file that a node gets with --config.", completion: .file())
    var file: String

    func run() throws {
        let content = try ConfigurationFile(file, beside: Settings())
        func list(_ regions: [RegionID]) -> String {
            regions.isEmpty ? "none" : regions.map(\.rawValue).sorted().joined(separator: ", ")
        }
        let addressed = Array(content.receivers.current.keys)
        print("'\(printable(file))' is valid. Regions with a URL: \(list(addressed)).")
        guard let first = content.deployment?.configuration else { return }
        print("A new node creates a deployment of \(list(first.regions)), with the primary \(first.local).")
        let others = addressed.filter { !first.regions.contains($0) }
        if !others.isEmpty { print("These regions are not in it, and get no queue: \(list(others)).") }
    }
}
#endif
