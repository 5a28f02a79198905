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
    /// The regions before the change; nil if it creates the deployment.
    private let regionsBefore: [RegionID]?
    /// Whether a region may be removed although it has queued writes.
    private let force: Bool
    /// The new entry and byte limits of every queue; `nil` keeps the current limit, and `.some(nil)` removes it.
    private var (entriesMax, bytesMax): (UInt64??, UInt64??)

    /// Parses a `configure` request that changes the configuration `present`, which is nil if there is no deployment
    /// yet.
    package init(_ json: JSON, changing present: FailoverConfiguration?) throws(JSONError) {
        let members = try BodyFields(json, known: Self.members)
        var local = present?.local
        if let name = try members.read("local", \.stringValue, "a string") { local = try BodyFields.region(name.json) }
        let regions = try members.regions("regions") ?? present?.regions
        guard let local else { throw JSONError("\"local\" is missing.") }
        guard let regions else { throw JSONError("\"regions\" is not a list of names.") }
        configuration = present ?? FailoverConfiguration(local: local, regions: regions)
        (configuration.local, configuration.regions, regionsBefore) = (local, regions, present?.regions)
        force = try members.read("force", \.boolValue, "true or false") ?? false
        if members.contains("entriesMax") { entriesMax = .some(try members.number("entriesMax")) }
        if members.contains("bytesMax") { bytesMax = .some(try members.number("bytesMax")) }
        try changeSettings(members)
        try changeRegions(members)
    }

    private mutating func changeSettings(_ members: BodyFields) throws(JSONError) {
        func number(_ name: String) throws(JSONError) -> Int64? {
            try members.read(name, \.signedValue, "a whole number")
        }
        if let tiers = try members.read("tiers", \.elements, "a list of lists of names") {
            configuration.tiers = try tiers.map { (tier) throws(JSONError) in
                guard let names = tier.elements else { throw JSONError("\"tiers\" is not a list of lists of names.") }
                return try names.map(BodyFields.region)
            }
        }
        if let after = try number("suspectAfterMs") { configuration.suspectAfterMilliseconds = after }
        if let capacity = try number("historyCapacity") { configuration.historyCapacity = Int(clamping: capacity) }
        if members.contains("detectorPauseAfterMs") {
            configuration.detectorPauseAfterMilliseconds = try number("detectorPauseAfterMs")
        }
        if let automatic = try members.read("automaticFailover", \.boolValue, "true or false") {
            configuration.automaticFailover = automatic
        }
        if members.contains("leaseMs") { configuration.leaseMilliseconds = try number("leaseMs") }
    }

    /// Applies "add" and "remove" idempotently: adding an existing region or removing a missing one does nothing.
    private mutating func changeRegions(_ members: BodyFields) throws(JSONError) {
        for region in try members.regions("add") ?? [] where !configuration.regions.contains(region) {
            configuration.regions.append(region)
        }
        guard let removed = try members.regions("remove") else { return }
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
    package func perform(on target: any ControlTarget, ifEpoch: UInt64?) async throws(HoldfastError) -> [FailoverEvent]
    {
        let command = FailoverCommand.configure(configuration, limits: nil, force: force, ifEpoch: ifEpoch)
        let events = try await target.perform(command, if: FailoverCommand.Context(ifRegions: regionsBefore)).events
        // A new deployment had no epoch that the caller could have expected.
        let condition = FailoverCommand.Context(ifEpoch: regionsBefore == nil ? nil : ifEpoch)
        for queue in try await target.store.statistics() {
            let limits = limits(changing: queue.limits)
            guard limits != queue.limits else { continue }
            do throws(HoldfastError) {
                try await target.perform(.setLimits(queue.region, limits), if: condition)
            } catch {
                var partial = error
                partial.message =
                    "The configuration was stored, but setting the limits stopped at region '\(queue.region)': "
                    + error.message
                throw partial
            }
        }
        return events
    }
}
