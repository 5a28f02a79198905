package import RegionFailover
package import ReplayStore

/// What a command does with an old write that it would queue behind a newer write of the same key, or might.
package enum OrderPolicy: Sendable {
    case refuse
    /// Deletes the write if the other one is certainly newer, and leaves it where it is if that is unknown.
    case dropReplaced
    case force

    package init(dropReplaced: Bool, force: Bool) { self = force ? .force : dropReplaced ? .dropReplaced : .refuse }
}

extension OrderFindings {
    /// The error code of a refusal, which is the same in the tool, on the socket and over HTTP.
    package var code: String { replaced.isEmpty ? Self.unknownCode : "replaced" }
    package static let unknownCode = HoldfastError.Code.orderUnknown.description
    /// The positions that a refusal with ``code`` is about.
    package var positions: [UInt64] { replaced.isEmpty ? undecided : replaced }

    /// The reason for a refusal and the remedies, as text that follows "Nothing was queued, because".
    ///
    /// `count` names the writes at ``positions``, and `flags` are the caller's spellings of the two policies.
    package func explanation(_ count: String, for region: RegionID, flags: (drop: String, force: String)) -> String {
        let those = "\(count), the first at position \(positions.first ?? 0),"
        let harmless = "every write counts, or the receiver compares times or clocks, add \(flags.force)."
        if replaced.isEmpty, hasUnseenWrites {
            return "the order is unknown: \(those) may overwrite newer writes of the same keys, which '\(region)' may "
                + "have received already. Compare them with the region's data, and drop the outdated ones. If the "
                + "order is right, \(harmless)"
        }
        guard !replaced.isEmpty else {
            return "the order is unknown: \(those) would follow writes of the same keys for '\(region)' that may be "
                + "newer or older, so \(flags.drop) cannot decide. Compare the writes of these keys, and drop the "
                + "outdated ones. If the order is right, \(harmless)"
        }
        let others = undecided.isEmpty ? "" : " For \(undecided.count) more, the order is unknown."
        return
            "'\(region)' would end with old values: \(those) would follow newer writes of the same keys.\(others) "
            + "If a write replaces the whole value of its key, add \(flags.drop). If \(harmless)"
    }
}
