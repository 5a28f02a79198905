#if Server
import ArgumentParser
import Foundation
import HoldfastCore
import HoldfastPlatform
import HoldfastServerAPI
import HoldfastTextFormats

/// The `check-config` subcommand, which reads a configuration file as a starting node would.
struct CheckConfig: ParsableCommand {
    static let configuration = CommandConfiguration(
        abstract: "Check a configuration file without starting a node.",
        discussion: """
            This also checks the files and the environment variables that the file names, so run it as the node's \
            user and with the node's environment. It opens no store and no connection. The exit code is 0 for a valid \
            file, and 64 otherwise.

            A running node keeps the options and variables with which it was started. With --pid, the check also \
            fails if the file conflicts with those options, if a variable that it uses has changed since, or if the \
            node's certificate or token files are invalid.

            Example:
              holdfast-node check-config regions.toml
            """
    )

    @Argument(help: "The TOML file that a node gets with --config.", completion: .file())
    var file: String
    @Option(help: "The process ID of a running node that is to reload the file.")
    var pid: Int32?

    func run() throws {
        let content = try ConfigurationFile(file, beside: Settings())
        if let pid { try checkReload(of: content, by: pid) }
        func list(_ regions: [RegionID]) -> String {
            regions.isEmpty ? "none" : regions.map(\.rawValue).sorted().joined(separator: ", ")
        }
        let addressed = Array(content.receivers.current.keys)
        print("'\(printable(file))' is valid. Regions with a URL: \(list(addressed)).")
        guard let declaration = content.deployment else { return }
        let first = declaration.change.configuration
        let names = declaration.text(of: "regions").split(separator: ",").sorted().joined(separator: ", ")
        print("A new node creates a deployment of \(names), with the primary \(declaration.text(of: "local")).")
        let others = addressed.filter { !first.regions.contains($0) }
        if !others.isEmpty { print("These regions are not in it, and get no queue: \(list(others)).") }
    }

    /// Throws unless the node in this process would make the same of the file as a node that starts now.
    private func checkReload(of content: ConfigurationFile, by process: Int32) throws {
        func words(_ name: String) throws(Failure) -> [String] {
            do throws(SystemError) {
                let bytes = try File(regular: "/proc/\(process)/\(name)", 0).read(atMost: 4 << 20)
                return bytes.split(separator: 0).map { String(decoding: $0, as: UTF8.self) }
            } catch {
                let cause = "The process \(process) cannot be examined: \(errorText(error.number))."
                throw Failure(.usage, cause + " Give --pid the ID of a running node, and run this as its user.")
            }
        }
        let arguments = Array(try words("cmdline").dropFirst())
        guard let node = try? HoldfastNode.command(in: arguments) as? Run, let path = node.config else {
            throw Failure(.usage, "The process \(process) is not a holdfast-node with the option --config.")
        }
        let environment = try words("environ")
        let changed = content.variables.sorted().filter { name in
            let value = environment.first { $0.hasPrefix(name + "=") }?.dropFirst(name.count + 1)
            return value?.trimmingWhitespace != System.variable(name)?.trimmingWhitespace
        }
        guard changed.isEmpty else {
            throw Failure(
                .usage,
                "These variables are new or have changed since the node started: \(changed.joined(separator: ", ")). "
                    + "A reload does not apply them. Restart the node."
            )
        }
        // The node's options can have relative paths.
        _ = FileManager.default.changeCurrentDirectoryPath("/proc/\(process)/cwd")
        _ = try ConfigurationFile(path, beside: try node.regions.settings(declaring: node.deployment))
        let credentials = try node.endpoint().credentials
        if let problem = credentials.dateProblem(credentials.dates, ofLeafOnly: true) { throw Failure(.usage, problem) }
    }
}
#endif
