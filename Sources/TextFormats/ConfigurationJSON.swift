package import RegionFailover

extension FailoverConfiguration {
    /// The configuration as JSON, in the format that `simulate` and the node read.
    package var json: JSON {
        func names(_ regions: [RegionID]) -> JSON { .array(regions.map { .string($0.rawValue) }) }
        return .object(
            [
                ("local", .string(local.rawValue)), ("regions", names(regions)), ("tiers", .array(tiers.map(names))),
                ("suspectAfterMs", .integer(suspectAfterMilliseconds)),
                ("historyCapacity", .integer(Int64(historyCapacity))),
                ("detectorPauseAfterMs", detectorPauseAfterMilliseconds.map { .integer($0) } ?? .null),
                ("automaticFailover", .bool(automaticFailover)),
            ] + JSON.members(["leaseMs": leaseMilliseconds.map { .integer($0) }])
        )
    }
}
