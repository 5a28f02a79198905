package import ReplayStore

// The negotiation of compression and pipelining, which `Documentation/DeliveryProtocol.md` specifies.

/// A target whose receiver can announce compression and pipelining.
///
/// Only such a target gets batches above the default size.
package protocol NegotiatingTarget: ReplayTarget {
    /// Sends a batch, and returns what the receiver has announced in its response.
    ///
    /// - Throws: ``BatchDeclined``, and the errors of ``ReplayTarget/send(_:)``.
    func send(_ batch: ReplayBatch, _ options: SendOptions) async throws -> ReceiverFeatures

    /// Probes as ``ReplayTarget/probe()`` does, and returns the delay in milliseconds that the receiver demands, if any.
    func probeReadingDelay() async throws -> Int64?
}

extension NegotiatingTarget {
    package func probeReadingDelay() async throws -> Int64? {
        try await probe()
        return nil
    }
}

extension ReplayTarget {
    /// Probes the region, and returns the delay that it demands, if the target can tell.
    func probeForDelay() async throws -> Int64? {
        if let target = self as? any NegotiatingTarget { return try await target.probeReadingDelay() }
        try await probe()
        return nil
    }
}

/// The names of the negotiated HTTP headers.
package enum DeliveryHeader {
    package static let stream = "Holdfast-Stream"
    package static let after = "Holdfast-After"
    package static let window = "Holdfast-Window"
    package static let contentEncoding = "Content-Encoding"
    package static let acceptEncoding = "Accept-Encoding"
}

/// The features that a receiver has announced; by default, none.
package struct ReceiverFeatures: Sendable, Equatable {
    package var acceptsZstd = false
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
}

/// The error for a batch that the receiver has not applied because of how it was sent; no entry is at fault.
package struct BatchDeclined: Error, Sendable, CustomStringConvertible {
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

    package init(_ reason: Reason, _ description: String) { (self.reason, self.description) = (reason, description) }
}
