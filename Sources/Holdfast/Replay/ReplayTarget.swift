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
}

extension ReplayTarget {
    /// The target itself.
    ///
    /// A program that passes `HTTPSink(url: url).sink` to a ``ReplayService`` gets this one, and so the probes too.
    public var sink: any ReplayTarget { self }
}
