package import RegionFailover
package import ReplayFormat

// LMDB's own structures, such as the row count of a page and the links between pages, have no checksum, so damage to
// them can silently hide rows. These checks detect that by comparing tables with the counts and lists that are stored
// in checksummed rows.

extension StoreView {
    /// Throws if the store has regions that differ from the controller's configuration.
    ///
    /// The regions' rows and the configuration always change in the same transaction, so a difference means damage. If
    /// the configuration cannot be read, this check passes and another one reports it.
    package func verifyRegions(_ regions: [RegionID]) throws(HoldfastError) {
        guard let wanted = configuredRegions else { return }
        let (named, found) = (Set(wanted), Set(regions))
        if let missing = wanted.first(where: { !found.contains($0) }) { throw Self.missingRegionError(missing) }
        guard let extra = regions.first(where: { !named.contains($0) }) else { return }
        throw Self.inconsistencyError(
            "Region '\(extra)' has a row, but is not in the controller's configuration",
            extra
        )
    }

    /// Throws `damaged` if a region for which no row was found is in the controller's configuration, and so should have
    /// one.
    func verifyNotConfigured(_ region: RegionID) throws(HoldfastError) {
        if configuredRegions?.contains(region) == true { throw Self.missingRegionError(region) }
    }

    /// Throws if the dead-letter count in the region's row differs from the number of rows in its table.
    ///
    /// The check is skipped if the view may lack some tables (see `knowsTables`), where a missing table would look
    /// empty.
    package func verifyDeadLetters(_ region: RegionID, _ row: RegionRow) throws(HoldfastError) {
        guard knowsTables else { return }
        let count = try count(.dead(row.number))
        guard UInt64(count) != row.counters.dead else { return }
        throw Self.inconsistencyError(
            "Region '\(region)' has \(count) dead letters, but its row counts \(row.counters.dead)",
            region
        )
    }

    /// Throws if the event history has a gap, or if its last event does not match the controller's event counter.
    ///
    /// An empty history is accepted, because the configured capacity can be 0, and a recovery may have discarded the
    /// events.
    package func verifyHistory() throws(HoldfastError) {
        guard let next = try nextEvent() else { return }
        var last: UInt64?
        try scanKeys(.history) { (key) throws(HoldfastError) in
            let number = try format("A key of 'history'") { () throws(FormatError) in try Key.number(from: key.span) }
            if let last, number != last &+ 1 {
                throw Self.inconsistencyError("Events \(last &+ 1) to \(number &- 1) of the history are missing")
            }
            last = number
            return true
        }
        guard let last, last &+ 1 != next else { return }
        throw Self.inconsistencyError(
            last &+ 1 < next
                ? "The controller's rows say that the last event is \(next &- 1), but the history ends with \(last)"
                : "The controller's rows say that the next event is \(next), but the history goes up to \(last)"
        )
    }

    /// The regions that the controller's configuration names; nil where it cannot be read.
    private var configuredRegions: [RegionID]? {
        let key = Key.controller(ControllerRows.Name.configuration.rawValue)
        guard let fields = try? controllerRow(key) else { return nil }
        return try? ControllerRows.configuration(decoding: fields.span).regions
    }

    private static func missingRegionError(_ region: RegionID) -> HoldfastError {
        inconsistencyError("The controller's configuration names region '\(region)', but its row is missing", region)
    }

    private static func inconsistencyError(_ what: String, _ region: RegionID? = nil) -> HoldfastError {
        HoldfastError(
            code: .damaged,
            message:
                "\(what): a page of the data file has lost rows, or is left over from an earlier commit. Nothing was "
                + "changed. Keep a copy of the directory. 'holdfast recover STORE --to NEW' copies all readable data "
                + "to a new store.",
            region: region
        )
    }
}
