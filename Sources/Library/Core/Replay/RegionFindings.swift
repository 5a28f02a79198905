/// What a region's responses to batches and probes have revealed, and the replay's task has yet to store.
struct RegionFindings: Sendable {
    /// Set while the region must be marked because it lacks a confirmed write: the ``DeliveryRecord/resyncs`` of then.
    var missing: UInt32?
    /// The highest epoch that the receiver had seen before this replay began, until it has been compared.
    var epoch: UInt64?
    private var hasEpoch = false

    /// Notes the epoch in a response, and returns whether it is the first.
    ///
    /// A store goes back only while no replay runs. A later epoch that appears afterwards is that of another sender.
    @discardableResult
    mutating func add(epoch reported: UInt64?) -> Bool {
        guard !hasEpoch, let reported else { return false }
        hasEpoch = true
        epoch = reported
        return true
    }
}
