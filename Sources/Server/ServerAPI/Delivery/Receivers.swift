package import HTTPTransport
private import HoldfastBytes
package import HoldfastCore
private import HoldfastPlatform
package import HoldfastTextFormats

/// The URL, headers and TLS settings with which the node delivers writes to one region.
package struct Receiver: Sendable, Equatable {
    package var address: HTTPAddress
    package var headers: [String: String] = [:]
    /// A file with more headers, which is read for each request.
    package var headersPath: String?
    package var headersSetting = FileSetting("--region-headers")
    package var tls = HTTPClientTLS()

    package init(_ address: HTTPAddress) {
        self.address = address
        tls.settings = .init(prefix: "--region-")
    }

    package var usesTLS: Bool { address.text.lowercased().hasPrefix("https") }

    /// Returns a sink whose requests carry the epoch of `target`, the node's name and the queues of `path`.
    func sink(from target: any ControlTarget, member: String, _ path: DeliveryPath) -> HTTPSink {
        var named = sink
        (named.member, named.path) = (member, path)
        named.epoch = { target.machine?.epoch ?? 0 }
        return named
    }

    /// A client of the controller that has this base URL.
    package var leaseClient: HTTPLeaseClient { HTTPLeaseClient(sink) }

    private var sink: HTTPSink {
        var sink = HTTPSink(address)
        (sink.headers, sink.headersPath, sink.headersSetting, sink.tls) = (headers, headersPath, headersSetting, tls)
        return sink
    }

    /// Throws if the headers file or one of the TLS files is unreadable or invalid.
    package func checkFiles() throws(TextFile.Fault) { _ = try (sink.readHeaders(), tls.read()) }
}

/// The receivers of all regions, which can change while the node runs.
package final class Receivers: Sendable {
    private let all: Lock<[RegionID: Receiver]>
    private let changes = QueueSignal()

    package init(_ all: [RegionID: Receiver]) { self.all = Lock(all) }

    package var current: [RegionID: Receiver] {
        get { all.withLock { $0 } }
        set {
            all.withLock { $0 = newValue }
            changes.wakeAll()
        }
    }

    /// Returns once the region's receiver differs from `known`, or the task is cancelled.
    func waitForChange(of region: RegionID, from known: Receiver) async {
        while !Task.isCancelled {
            let version = changes.version(of: nil)
            guard current[region] == known else { return }
            await changes.wait(for: nil, after: version)
        }
    }

    /// A digest of each region's URL, by which the replicas compare them.
    ///
    /// It omits the user and the password, and is too short to identify a secret in the path or the query.
    package var digests: [String: UInt32] {
        Dictionary(
            uniqueKeysWithValues: current.map { region, receiver in
                let text = Array(HTTPAddress.withoutUser(receiver.address.text).utf8)
                return (region.rawValue, UInt32(truncatingIfNeeded: XXH3.hash128(text.span).low))
            }
        )
    }
}
