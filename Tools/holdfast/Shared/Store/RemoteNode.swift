import ArgumentParser
import FoundationEssentials
import HTTPTransport
import HoldfastCore
import HoldfastPlatform
import HoldfastTextFormats

/// A `holdfast-node` that the command line names by its URL, in place of a store.
struct RemoteNode: ServiceConnection {
    /// The subcommands that need a store's files or a persistent connection, and so cannot use a URL.
    static let localSubcommands = [
        "init", "load", "digest", "diff", "check", "compact", "restore", "recover", "upgrade", "replay",
        "drain", "crashtest",
    ]

    private let url: String
    private let client: NodeClient

    static func isURL(_ text: String) -> Bool {
        let text = text.trimmingWhitespace.lowercased()
        return text.hasPrefix("http://") || text.hasPrefix("https://")
    }

    /// The URL that the user has probably meant by a `path` that does not exist; nil if it looks like no address.
    static func intendedURL(_ path: String) -> String? {
        guard !isURL(path), !FileSystem.exists(path) else { return nil }
        let scheme = path.prefixMatch(of: #/[A-Za-z]+:/+|https?//+/#)?.output ?? ""
        let address = path.dropFirst(scheme.count)
        let host = address.prefix { $0 != "/" }
        // A name with a single dot, such as orders.store, is more likely a directory.
        let form = #/[\w.-]+:[0-9]{1,5}|\[[0-9A-Fa-f:.]+\](?::[0-9]+)?|localhost|[\w-]+(?:\.[\w-]+){2,}/#
        guard !scheme.isEmpty || host.wholeMatch(of: form) != nil && !FileSystem.exists(String(host)) else {
            return nil
        }
        return (scheme.hasPrefix("https") || host.hasSuffix(":443") ? "https://" : "http://") + address
    }

    /// Throws if the URL is invalid, or if the running subcommand needs a local directory instead of a URL.
    static func check(_ url: String) throws {
        if let subcommand = HoldfastTool.subcommand, localSubcommands.contains(subcommand) {
            throw ValidationError("'\(subcommand)' needs a store's directory, not a URL. Run it on the node's machine.")
        }
        do throws(HoldfastError) { _ = try Self(url) } catch { throw ValidationError(error.message) }
    }

    init(_ url: String) throws(HoldfastError) {
        func invalid(_ reason: String) -> HoldfastError {
            HoldfastError(code: .invalidConfiguration, message: "The node's URL cannot be used: \(reason).")
        }
        let address: HTTPAddress
        do throws(HTTPAddress.Fault) { address = try HTTPAddress(url) } catch { throw invalid(error.description) }
        guard address.url.user() == nil, address.url.query() == nil, address.url.fragment() == nil else {
            throw invalid("it has a user, a query or a fragment. Put a token into HOLDFAST_TOKEN")
        }
        (self.url, client) = (url, NodeClient(address, token: NodeCredentials.token, NodeCredentials.tls))
    }

    /// Always true: the node may be a replica, and a read barrier is cheap on a node with a local store.
    var isReplica: Bool { true }

    func execute(_ request: ControlMessage, within milliseconds: Int64) throws(HoldfastError) -> ControlMessage {
        try client.execute(request, within: milliseconds)
    }

    func openReader() throws(HoldfastError) -> StoreReader {
        try StoreReader.open(remote: url) { (request) throws(HoldfastError) in try client.read(request).excerpt }
    }

    func problems() throws(HoldfastError) -> [JSONFields] { try client.problems() }

    func deliveries() throws(HoldfastError) -> [JSONFields] { try client.deliveries() }

    func downloadBackup(to path: String) throws(HoldfastError) { try client.downloadBackup(to: path) }

    /// The process that has the store open, as its LOCK file names it.
    func owner() throws(HoldfastError) -> String? { try client.read(RowExcerpt.Request([])).owner }
}

/// A way to send requests to the process that has a store open.
protocol ServiceConnection: Sendable {
    /// Whether the service may be a replica that lags behind its log, so that a read needs a read barrier first.
    var isReplica: Bool { get }

    func execute(_ request: ControlMessage, within milliseconds: Int64) throws(HoldfastError) -> ControlMessage
}

extension ControlClient: ServiceConnection {
    func execute(_ request: ControlMessage, within milliseconds: Int64) throws(HoldfastError) -> ControlMessage {
        try execute(request, within: milliseconds) { _ in }
    }
}
