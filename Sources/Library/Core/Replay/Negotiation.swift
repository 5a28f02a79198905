package import ReplayFormat
package import ReplayStore

// The negotiation of compression and pipelining, which `Documentation/Receivers.md` specifies.

/// A target whose receiver can announce compression and pipelining.
///
/// Only such a target gets batches above the default size.
package protocol NegotiatingTarget: ReplayTarget {
    /// Sends a batch, and returns what the receiver has announced in its response.
    ///
    /// - Throws: ``BatchDeclined``, and the errors of ``ReplayTarget/send(_:)``.
    func send(_ batch: ReplayBatch, _ options: SendOptions) async throws -> ReceiverFeatures

    /// Probes as ``ReplayTarget/probe()`` does, and asks whether the region still has the write `confirmed`.
    func probe(naming confirmed: WriteIdentity?) async throws -> ProbeResponse
}

extension NegotiatingTarget {
    package func probe(naming confirmed: WriteIdentity?) async throws -> ProbeResponse {
        try await probe()
        return ProbeResponse()
    }
}

extension ReplayTarget {
    /// Probes the region, and returns as much of its response as the target can tell.
    func probeResponse(naming confirmed: WriteIdentity?) async throws -> ProbeResponse {
        if let target = self as? any NegotiatingTarget { return try await target.probe(naming: confirmed) }
        try await probe()
        return ProbeResponse()
    }
}

/// Returns once the region has responded to a probe that names the last write which it has confirmed.
package typealias RegionProbe = @Sendable (_ confirmed: WriteIdentity?) async throws -> ProbeResponse

package struct ProbeResponse: Sendable {
    /// The delay that the receiver demands, if any.
    package var delayMilliseconds: Int64?
    /// Whether the region lacks the write that the probe has named.
    package var isMissing: Bool
    /// The highest epoch that the receiver has seen, if it says so.
    package var epoch: UInt64?
    /// Whether the server responds with web pages, which show that the region is alive only if receipts are off.
    package var isWebPage = false

    package init(delayMilliseconds: Int64? = nil, isMissing: Bool = false, epoch: UInt64? = nil) {
        self.delayMilliseconds = delayMilliseconds
        self.isMissing = isMissing
        self.epoch = epoch
    }
}

/// The names of the negotiated HTTP headers.
package enum DeliveryHeader {
    package static let applied = "Holdfast-Applied"
    package static let confirmed = "Holdfast-Confirmed"
    package static let missing = "Holdfast-Missing"
    package static let epoch = "Holdfast-Epoch"
    package static let accept = "Holdfast-Accept"
    package static let stream = "Holdfast-Stream"
    package static let after = "Holdfast-After"
    package static let window = "Holdfast-Window"
    package static let contentEncoding = "Content-Encoding"
    package static let acceptEncoding = "Accept-Encoding"
}

/// The features that a receiver has announced; by default, none.
package struct ReceiverFeatures: Sendable, Equatable {
    package var acceptsZstd = false
    /// Whether the receiver knows the field `continues`.
    package var acceptsBoundaries = false
    /// The maximum number of batches that the receiver allows the sender to have in flight.
    package var window = 1

    package init() {}

    /// Reads the headers of a response, whose names are in lower case.
    package init(headers: [String: String]) {
        let codings = headers[DeliveryHeader.acceptEncoding.lowercased()]?.lowercased().split(separator: ",") ?? []
        acceptsZstd = codings.contains { coding in
            let parts = coding.filter { !$0.isWhitespace }.split(separator: ";q=")
            return parts.first == "zstd" && (parts.count == 1 || Double(parts[1]) ?? 0 > 0)
        }
        let accepted = headers[DeliveryHeader.accept.lowercased()]?.split { $0 == "," || $0.isWhitespace } ?? []
        acceptsBoundaries = accepted.contains("continues")
        window = max(1, headers[DeliveryHeader.window.lowercased()].flatMap { Int($0) } ?? 1)
    }
}

/// The options with which one batch is sent: its stream, its predecessor in the pipeline, and its compression.
package struct SendOptions: Sendable, Equatable {
    /// The ID of a stream: a series of batches whose positions only increase.
    package var stream: String
    /// The last position of the preceding batch, if that is still in flight.
    package var after: UInt64?
    package var isCompressed = false
    /// Whether the lines have the field `continues`.
    package var hasBoundaries = false
}

/// The error for a batch that the receiver has not applied because of how it was sent; no entry is at fault.
package struct BatchDeclined: SummarizedError, Sendable, CustomStringConvertible {
    package enum Reason: Sendable {
        /// A batch of several entries is too large.
        case size
        /// The receiver does not decode zstd.
        case encoding
        /// The receiver has not applied the preceding batch.
        case order
    }

    package var reason: Reason
    package var description: String
    package var summary: String? { description }

    package init(_ reason: Reason, _ description: String) { (self.reason, self.description) = (reason, description) }
}
