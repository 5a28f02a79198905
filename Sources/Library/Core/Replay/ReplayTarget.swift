public import ReplayStore

/// A transport that sends batches to a region, and can also probe whether the region's server is alive.
///
/// `HTTPSink`, in the product `HoldfastHTTP`, implements it over HTTP.
public protocol ReplayTarget: Sendable {
    /// Sends a batch as a ``ReplaySink`` does.
    func send(_ batch: ReplayBatch) async throws

    /// Checks liveness: returns once the region's server has responded, and throws if it does not.
    ///
    /// The service calls this several times per `suspectAfterMilliseconds`, even during a send, and counts each success
    /// as a heartbeat. A probe must change nothing in the region, and must return promptly when its task is cancelled.
    /// The service probes less often while a batch waits for the region's rate limit, or after a probe has thrown
    /// ``RegionUnavailable`` with a delay.
    func probe() async throws

    /// Delivers a write-ahead log message to the region's `ReplicatedDatabase`, and returns the result.
    ///
    /// A deployment with write-ahead replication calls this instead of ``send(_:)``. It throws as a ``ReplaySink``
    /// does.
    ///
    /// - Parameters:
    ///   - message: The bytes to transmit.
    ///   - batch: The entries in the message, for your logs and metrics; nil if it only checks the database.
    /// - Returns: The bytes that `receive` returned for this same message.
    /// - Throws: An error if the region has not responded, or `receive` has thrown.
    func exchange(_ message: [UInt8], for batch: ReplayBatch?) async throws -> [UInt8]
}

extension ReplayTarget {
    /// Throws ``ReplayMisdirected``: a target must implement this to support write-ahead replication.
    public func exchange(_ message: [UInt8], for batch: ReplayBatch?) async throws -> [UInt8] {
        throw ReplayMisdirected(
            own: "\(Self.self) cannot deliver a write-ahead log. Implement 'exchange', or use HTTPSink."
        )
    }

    /// The target itself.
    ///
    /// This lets `HTTPSink(url: url).sink` resolve to the target instead of a closure when it is passed to a
    /// ``ReplayService``, so that the region is still probed.
    public var sink: any ReplayTarget { self }
}
