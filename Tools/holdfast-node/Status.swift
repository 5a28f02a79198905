#if Server
import ArgumentParser
import Foundation
import HTTPTransport
import HoldfastCore
import HoldfastPlatform
import HoldfastServerAPI
import HoldfastTextFormats
import NIOPosix

/// The `status` subcommand, which shows the replicas, the regions, and any problems with a suggested action for each.
struct Status: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        abstract: "Show the replicas, the queues and any problems.",
        discussion: """
            You can query any replica. Each problem that needs an operator is followed by the command or action to \
            take next.

            Like 'holdfast', this reads HOLDFAST_TOKEN, HOLDFAST_AUTHORITY, HOLDFAST_CERTIFICATE and HOLDFAST_KEY from \
            the environment. The options take precedence.

            Example:
              holdfast-node status --node http://10.0.0.1:7001
            """
    )

    enum Format: String, CaseIterable, ExpressibleByArgument {
        case table, json
    }

    @Option(help: ArgumentHelp("The URL of a node's HTTP API, or its HOST:PORT.", valueName: "url"))
    var node = "127.0.0.1:7001"
    @Option(help: "table or json (default: table on a terminal, otherwise json).")
    var format: Format?

    @OptionGroup(title: "For a node with TLS or tokens")
    var credentials: CredentialOptions

    private static let responseTimeoutMilliseconds: Int64 = 15_000

    func run() async throws {
        let (node, client) = (HTTPAddress.withoutUser(node.trimmingWhitespace), try client())
        let address = (node.contains("://") ? node : "\(client.needsTLS ? "https" : "http")://\(node)")
            .withoutFinalSlashes
        guard let url = try? HTTPAddress(address + "/status").url, url.fragment() == nil, url.query() == nil else {
            throw ValidationError("--node is not an address such as http://10.0.0.1:7001.")
        }
        guard !client.needsTLS || url.scheme?.lowercased() == "https" else {
            throw ValidationError("--node cannot be used: \(HTTPClientTLS.plainTokenFault).")
        }
        let response = try await fetchStatus(url, address, with: client)
        guard let json = try? JSON(parsing: response), case .object(let members) = json,
            let status = try? ClusterStatus(json)
        else {
            throw Failure(
                .formatTooNew,
                """
                \(address) did not return a valid status. Either it is not a holdfast-node, or it runs an older \
                version.
                """
            )
        }
        let problems = status.problems(address)
        let output = File(adopting: 1, path: "standard output")
        let lines: [String] =
            switch format ?? (output.isTerminal ? Format.table : Format.json) {
            case .table: status.table(problems)
            case .json: [JSON.object(members + [("problems", .array(problems.map(\.json)))]).line]
            }
        try output.write(Array((lines.joined(separator: "\n") + "\n").utf8))
    }

    private func client() throws -> ReplicaClient {
        var files = credentials
        let variables = NodeCredentials.tls
        var settings = HTTPClientTLS.Settings(prefix: "--http-")
        if files.authority == nil {
            (files.authority, settings.authority) = (variables.authorityPath, variables.settings.authority)
        }
        if files.certificate == nil, let certificate = variables.certificatePath {
            (files.certificate, files.key) = (certificate, variables.privateKeyPath ?? certificate)
            settings.certificate = variables.settings.certificate
            settings.key = variables.privateKeyPath == nil ? settings.certificate : variables.settings.key
        }
        do throws(Credentials.Fault) {
            let loop = MultiThreadedEventLoopGroup.singleton.next()
            return ReplicaClient(
                credentials: try Credentials(files, named: settings),
                token: NodeCredentials.token,
                on: loop
            )
        } catch {
            throw ValidationError(error.description)
        }
    }

    private func fetchStatus(_ url: URL, _ address: String, with client: ReplicaClient) async throws -> [UInt8] {
        let response: (status: Int, body: [UInt8])
        do throws(ReplicaClient.Failure) {
            response = try await client.read(url, atMost: Self.responseTimeoutMilliseconds)
        } catch {
            throw Failure(
                .inUse,
                "\(address) did not respond: \(error). Check that the node is running, or query another replica."
            )
        }
        guard response.status == 200 else {
            let text = String(decoding: response.body.prefix(500), as: UTF8.self)
            let status: ExitStatus =
                switch response.status {
                case 401, 403, 407: .notPermitted
                case 408, 429, 500...: .inUse
                default: .formatTooNew
                }
            throw Failure(status, "\(address) responded with HTTP status \(response.status): \(text)")
        }
        return response.body
    }
}
#endif
