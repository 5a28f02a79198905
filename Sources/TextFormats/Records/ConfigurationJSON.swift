package import RegionFailover

extension FailoverConfiguration {
    /// The configuration as JSON, in the format that `simulate` and the node read.
    package var json: JSON {
        .object(
            JSON.members([
                "local": local.json, "regions": regions.json, "tiers": tiers.json,
                "suspectAfterMs": suspectAfterMilliseconds.json, "historyCapacity": historyCapacity.json,
                "detectorPauseAfterMs": detectorPauseAfterMilliseconds.json,
                "automaticFailover": automaticFailover.json, "leaseMs": leaseMilliseconds?.json,
            ])
        )
    }
}
