public import ReplayStore

/// A way to send batches to a region, which can also ask whether the region's server is there.
///
/// `HTTPSink` of the product `HoldfastHTTP` is one.
public protocol ReplayTarget: Sendable {
    /// Sends a batch as a ``ReplaySink`` does.
    func send(_ batch: ReplayBatch) async throws

    /// Returns once the region's server has answered; throws if it does not answer.
    ///
    /// The service calls this several times within `suspectAfterMilliseconds`, also during a send. Each answer counts as
    /// a heartbeat. It must change nothing in the region, and end soon after its task is cancelled.
    func probe() async throws

    /// Brings a message of a write-ahead log to ``ReplicatedDatabase/receive(_:)`` in the region, and returns the result.
    ///
    /// A deployment with write-ahead replication calls this instead of ``send(_:)``. It throws as a ``ReplaySink`` does.
    ///
    /// - Parameters:
    ///   - message: The bytes to transmit.
    ///   - batch: The entries in the message, for your logs and metrics; nil if it only checks the database.
    /// - Returns: The bytes that `receive` has returned for this very message.
    /// - Throws: An error if the region has not responded, or `receive` has thrown.
    func exchange(_ message: [UInt8], for batch: ReplayBatch?) async throws -> [UInt8]
}

extension ReplayTarget {
    /// Throws ``ReplayMisdirected``: a target must implement this to support write-ahead replication.
    public func exchange(_ message: [UInt8], for batch: ReplayBatch?) async throws -> [UInt8] {
        throw ReplayMisdirected("\(Self.self) cannot deliver a write-ahead log. Implement 'exchange', or use HTTPSink.")
    }

    /// The target itself.
    ///
    /// A program that passes `HTTPSink(url: url).sink` to a ``ReplayService`` gets this one, and so the probes too.
    public var sink: any ReplayTarget { self }
}
