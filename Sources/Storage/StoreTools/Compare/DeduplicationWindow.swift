internal import RegionFailover
package import ReplayFormat
internal import ReplayStore

/// Predicts which of a series of writes a queue would reject as older than its deduplication window.
///
/// The queue evicts identities after each append, and this copy of its window does so after each write. It therefore
/// finds every write that could be rejected, however the series is split into appends.
package struct DeduplicationWindow {
    private let accepted: IdentitySet
    private var origins: [RegionID: SeenRanges] = [:]

    /// `accepted`: The identities that the queue remembers.
    package init(_ accepted: IdentitySet) { self.accepted = accepted }

    /// Accepts the next write, unless its identity is older than the window; returns false in that case.
    package mutating func admit(_ identity: WriteIdentity) -> Bool {
        var ranges = origins.removeValue(forKey: identity.origin) ?? accepted.ranges(of: identity.origin)
        defer { origins[identity.origin] = ranges }
        let number = SeenRanges.Number(identity)
        // An eviction moves all ranges in memory. It cannot affect an identity above them, so it waits for a lower one.
        if let last = ranges.last, number <= last { ranges.trim() }
        guard !ranges.isForgotten(number) else { return false }
        if !ranges.contains(number) {
            ranges.insert(incarnation: identity.incarnation, first: identity.sequence, last: identity.sequence)
        }
        return true
    }
}
