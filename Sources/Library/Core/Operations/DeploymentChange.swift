package import HoldfastTextFormats
package import RegionFailover
package import ReplayFormat
package import ReplayStore

/// A partial update of a deployment's configuration; fields that the request omits keep their values.
package struct DeploymentChange: Sendable {
    /// The fields that can describe a new deployment.
    package static let creationMembers = [
        "local", "regions", "tiers", "suspectAfterMs", "historyCapacity", "detectorPauseAfterMs", "automaticFailover",
        "leaseMs", "entriesMax", "bytesMax",
    ]
    package static let members = creationMembers + ["force", "add", "remove"]

    /// The configuration after the change.
    package private(set) var configuration: FailoverConfiguration
    /// The configuration before the change; nil if it creates the deployment.
    private let present: FailoverConfiguration?
    /// Whether a region may be removed although it has queued writes.
    private let force: Bool
    /// The new entry and byte limits of every queue; `nil` keeps the current limit, and `.some(nil)` removes it.
    private var (entriesMax, bytesMax): (UInt64??, UInt64??)

    /// Parses a `configure` request that changes the configuration `present`, which is nil if there is no deployment
    /// yet.
    package init(_ json: JSON, changing present: FailoverConfiguration?) throws(JSONError) {
        let fields = try JSONFields(json, known: Self.members)
        guard let local = try fields.optional("local").map(RegionID.init(named:)) ?? present?.local else {
            throw JSONError("\"local\" is missing.")
        }
        guard let regions = try fields.regions("regions") ?? present?.regions else {
            throw JSONError("\"regions\" is not a list of names.")
        }
        configuration = present ?? FailoverConfiguration(local: local, regions: regions)
        (configuration.local, configuration.regions, self.present) = (local, regions, present)
        force = try fields.optional("force") ?? false
        if fields.contains("entriesMax") { entriesMax = .some(try fields.optional("entriesMax")) }
        if fields.contains("bytesMax") { bytesMax = .some(try fields.optional("bytesMax")) }
        try changeSettings(fields)
        try changeRegions(fields)
    }

    private mutating func changeSettings(_ fields: JSONFields) throws(JSONError) {
        if let tiers: [[String]] = try fields.optional("tiers") {
            configuration.tiers = try tiers.map { (tier) throws(JSONError) in try tier.map(RegionID.init(named:)) }
        }
        if let after: Int64 = try fields.optional("suspectAfterMs") { configuration.suspectAfterMilliseconds = after }
        if let capacity: Int = try fields.optional("historyCapacity") { configuration.historyCapacity = capacity }
        if fields.contains("detectorPauseAfterMs") {
            configuration.detectorPauseAfterMilliseconds = try fields.optional("detectorPauseAfterMs")
        }
        if let isOn: Bool = try fields.optional("automaticFailover") { configuration.automaticFailover = isOn }
        if fields.contains("leaseMs") { configuration.leaseMilliseconds = try fields.optional("leaseMs") }
    }

    /// Applies "add" and "remove" idempotently: adding an existing region or removing a missing one does nothing.
    private mutating func changeRegions(_ fields: JSONFields) throws(JSONError) {
        for region in try fields.regions("add") ?? [] where !configuration.regions.contains(region) {
            configuration.regions.append(region)
        }
        guard let removed = try fields.regions("remove") else { return }
        configuration.regions.removeAll(where: removed.contains)
        let tiers = configuration.tiers.map { $0.filter { !removed.contains($0) } }.filter { !$0.isEmpty }
        // An empty tier list would make every region eligible for promotion. In that case keep the old tiers, which
        // name a removed region, so that validation rejects the change.
        if !tiers.isEmpty { configuration.tiers = tiers }
    }

    /// Returns a queue's limits `present` with the entry and byte limits of this request applied.
    package func limits(changing present: QueueLimits) -> QueueLimits {
        var limits = present
        (limits.entriesMax, limits.bytesMax) = (entriesMax ?? present.entriesMax, bytesMax ?? present.bytesMax)
        return limits
    }

    /// Creates the deployment with its limits in one step, unless one exists; returns whether this call has created it.
    package func create(on target: any ControlTarget) async throws(HoldfastError) -> Bool {
        do throws(FailoverError) { try configuration.validate() } catch { throw HoldfastError(error) }
        guard target.machine == nil else { return false }
        do throws(HoldfastError) {
            // An empty replica of an existing deployment has its state after this read, or fails it.
            _ = try await target.linearizableMachine()
            return false
        } catch {
            guard error.code == .notConfigured else { throw error }
        }
        // `ifEpoch: 0` makes the command create-only: the epoch is checked only if a deployment exists, and epochs
        // start at 1. So it changes nothing if another replica or an operator has created the deployment first.
        let limits = limits(changing: .unlimited)
        let command = FailoverCommand.configure(configuration, limits: limits, force: false, ifEpoch: 0)
        do throws(HoldfastError) {
            _ = try await target.perform(command, adding: [])
            return true
        } catch {
            guard error.code == .staleEpoch else { throw error }
            return false
        }
    }

    /// Stores the new configuration, and then updates each queue whose limits the request changes.
    ///
    /// It throws `HoldfastError.concurrentChange` if the configuration is no longer the one that was changed.
    package func perform(on target: any ControlTarget, ifEpoch: UInt64?) async throws -> [FailoverEvent] {
        let before = present.map { FailoverCommand.configure($0, limits: nil, force: false, ifEpoch: nil) }
        let events = try await target.perform(
            .configure(configuration, limits: nil, force: force, ifEpoch: ifEpoch),
            if: FailoverCommand.Context(ifRegions: present?.regions, ifSettings: before)
        ).events
        for queue in try await target.store.statistics() where limits(changing: queue.limits) != queue.limits {
            do {
                // A new deployment had no epoch that the caller could have expected.
                _ = try await target.changeLimits(of: queue.region, ifEpoch: present == nil ? nil : ifEpoch, limits)
            } catch var error as HoldfastError {
                error.message =
                    "The configuration was stored, but setting the limits stopped at region '\(queue.region)': "
                    + error.message
                throw error
            }
        }
        return events
    }
}

extension JSONFields {
    fileprivate func regions(_ name: String) throws(JSONError) -> [RegionID]? {
        try optional(name, [String].self)?.map(RegionID.init(named:))
    }
}
