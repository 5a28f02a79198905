internal import Logging
public import RegionFailover
public import ReplayFormat
public import ReplayStore

extension RegionFailoverController {
    /// Opens the store at `path`, or creates one if there is none.
    ///
    /// A service can call this at each start. If the first start was killed while it was creating the store, the next
    /// one creates it again.
    ///
    /// An existing store follows each setting that the program has changed since its last start. In the others, it
    /// keeps what an operator has configured, and a warning is logged if that differs. Changed limits apply to the
    /// queues that still have the program's earlier ones. A removed region stays until a start at which it has received
    /// all its writes, and is not the primary. Use ``openOrCreate(at:applying:limits:options:time:)`` to
    /// overwrite an operator's configuration too.
    ///
    /// ```swift
    /// let controller = try await RegionFailoverController.openOrCreate(
    ///     at: directory + "/store",
    ///     configuration: FailoverConfiguration(local: "us", regions: ["us", "eu", "ap"])
    /// )
    /// ```
    ///
    /// - Important: Keep the store two levels below a mount point, such as `/data/holdfast/store` for a volume at
    ///   `/data`. If the volume is not mounted, the parent is missing, and this throws `notFound` instead of creating a
    ///   store.
    /// - Parameters:
    ///   - path: The store's directory; its parent must exist.
    ///   - configuration: The regions, and how failover treats them.
    ///   - limits: The limits of each queue.
    ///   - options: How the store is opened.
    ///   - time: The source of the controller's time.
    /// - Returns: The open controller.
    /// - Throws: ``HoldfastError``, as ``open(at:options:time:)``,
    ///   ``create(at:configuration:limits:options:time:)`` and ``configure(_:limits:force:ifEpoch:)``.
    public static func openOrCreate(
        at path: String,
        configuration: FailoverConfiguration,
        limits: QueueLimits = .unlimited,
        options: StoreOptions = .standard,
        time: any TimeSource = SystemTime()
    ) async throws(HoldfastError) -> RegionFailoverController {
        let controller = try await openOrCreateStore(
            at: path,
            configuration: configuration,
            limits: limits,
            options: options,
            time: time
        )
        try await controller.follow(DeclaredSettings(configuration, limits: limits), overwrites: false)
        return controller
    }

    /// Opens the store at `path`, and changes its configuration to the given one; creates a store if there is none.
    ///
    /// Use this if your code owns the configuration: a region that you add there gets a queue at the next start. A
    /// region that you remove must have received every write; otherwise this throws, and the store keeps its
    /// configuration. To remove it anyway, call ``configure(_:limits:force:ifEpoch:)`` with `force`.
    ///
    /// - Parameters:
    ///   - path: The store's directory; its parent must exist, as for
    ///     ``openOrCreate(at:configuration:limits:options:time:)``.
    ///   - configuration: The complete configuration. If it has no `detectorPauseAfterMilliseconds`, the default that
    ///     ``run()`` sets is kept.
    ///   - limits: The limits of each queue, except those whose limits were changed in another way.
    ///   - options: How the store is opened.
    ///   - time: The source of the controller's time.
    /// - Returns: The open controller.
    /// - Throws: ``HoldfastError``, as ``open(at:options:time:)``,
    ///   ``create(at:configuration:limits:options:time:)`` and ``configure(_:limits:force:ifEpoch:)``.
    public static func openOrCreate(
        at path: String,
        applying configuration: FailoverConfiguration,
        limits: QueueLimits = .unlimited,
        options: StoreOptions = .standard,
        time: any TimeSource = SystemTime()
    ) async throws(HoldfastError) -> RegionFailoverController {
        let controller = try await openOrCreateStore(
            at: path,
            configuration: configuration,
            limits: limits,
            options: options,
            time: time
        )
        try await controller.follow(DeclaredSettings(configuration, limits: limits), overwrites: true)
        return controller
    }

    private static func openOrCreateStore(
        at path: String,
        configuration: FailoverConfiguration,
        limits: QueueLimits,
        options: StoreOptions,
        time: any TimeSource
    ) async throws(HoldfastError) -> RegionFailoverController {
        do throws(HoldfastError) {
            return try await open(at: path, options: options, time: time)
        } catch {
            guard error.code == .notFound else { throw error }
        }
        do throws(HoldfastError) {
            return try await create(
                at: path,
                configuration: configuration,
                limits: limits,
                options: options,
                time: time
            )
        } catch {
            // Another process has created the store meanwhile, and may have closed it again.
            guard error.code == .alreadyExists else { throw error }
        }
        return try await open(at: path, options: options, time: time)
    }

    /// Applies what the program has changed since its last start, and closes the controller if that fails.
    ///
    /// `overwrites`: Whether to replace the whole configuration, including an operator's changes.
    private func follow(_ declared: DeclaredSettings, overwrites: Bool) async throws(HoldfastError) {
        let clock = clock
        do throws(HoldfastError) {
            try await store.transact { [failover] (transaction) throws(HoldfastError) in
                // Without a record, nothing tells the program's changes from an operator's, so none is applied.
                let last = try transaction.declaredSettings() ?? declared
                let stored = failover.working.configuration
                var declared = declared
                if !overwrites {
                    // Refusing the start would stop the replay that must empty the queue, so a later start removes it.
                    for region in stored.regions
                    where last.configuration.regions.contains(region)
                        && !declared.configuration.regions.contains(region)
                    {
                        let row = try transaction.queue(region).row
                        let isNeeded =
                            region == failover.working.actingPrimary || row.entries > 0 || row.counters.dead > 0
                        if isNeeded { declared.configuration.regions.append(region) }
                    }
                }
                let new = stored.applyingChanges(
                    from: overwrites ? stored : last.configuration,
                    to: declared.configuration
                )
                var limits: [RegionID: QueueLimits] = [:]
                for region in new.regions {
                    if stored.regions.contains(region), try transaction.limits(of: region) != last.limits { continue }
                    limits[region] = declared.limits
                }
                let command = FailoverCommand.configure(new, limits: nil, force: false, ifEpoch: nil)
                if new != stored { _ = try command.execute(in: &transaction, now: clock.now) }
                try transaction.setLimits(limits)
                try transaction.store(declared)
            }
        } catch {
            await close()
            throw error
        }
        logDifferences(from: declared.configuration)
        await logDifferences(from: declared.limits)
    }

    /// Logs the queues whose limits differ from the given ones, unless the program has given none.
    private func logDifferences(from limits: QueueLimits) async {
        guard limits != .unlimited, let queues = try? await statistics() else { return }
        let regions = queues.filter { $0.limits != limits }.map(\.region.rawValue).joined(separator: ", ")
        guard !regions.isEmpty else { return }
        store.options.logger.warning(
            """
            The store keeps its own settings for the limits of existing queues, which differ from those in the \
            program. To apply the program's, call 'setLimits(_:for:)' for each of these regions
            """,
            metadata: ["holdfast.path": "\(store.path)", "holdfast.differences": "limits of \(regions)"]
        )
    }

    /// Logs how the store's configuration differs from the given one.
    private func logDifferences(from wanted: FailoverConfiguration) {
        let differences = configuration.differences(from: wanted)
        guard !differences.isEmpty else { return }
        store.options.logger.warning(
            """
            The store keeps its own settings, which differ from those in the program. To apply the program's, open the \
            store with 'openOrCreate(at:applying:)', or call 'configure'
            """,
            metadata: [
                "holdfast.path": "\(store.path)", "holdfast.differences": "\(differences.joined(separator: "; "))",
            ]
        )
    }
}

extension FailoverConfiguration {
    /// This stored configuration with each setting in which `new` differs from `old`.
    fileprivate func applyingChanges(from old: Self, to new: Self) -> Self {
        var result = self
        func follow<Value: Equatable>(_ path: WritableKeyPath<Self, Value>) {
            if old[keyPath: path] != new[keyPath: path] { result[keyPath: path] = new[keyPath: path] }
        }
        follow(\.local)
        follow(\.tiers)
        follow(\.suspectAfterMilliseconds)
        follow(\.historyCapacity)
        follow(\.detectorPauseAfterMilliseconds)
        follow(\.automaticFailover)
        follow(\.leaseMilliseconds)
        if old.regions != new.regions {
            // An operator's additions and removals of other regions stay.
            result.regions =
                new.regions.filter { regions.contains($0) || !old.regions.contains($0) }
                + regions.filter { !new.regions.contains($0) && !old.regions.contains($0) }
            if result.tiers != new.tiers {
                // An operator's tiers must not name a region that the program has removed.
                result.tiers = result.tiers.map { $0.filter(result.regions.contains) }.filter { !$0.isEmpty }
            }
        }
        if detectorPauseAfterMilliseconds != nil, result.detectorPauseAfterMilliseconds == nil {
            // Keep the default value that `run()` has stored. Otherwise each start would change the configuration
            // twice: clearing the value here, and setting it again in `run()`.
            result.detectorPauseAfterMilliseconds = result.suspectAfterMilliseconds
        }
        return result
    }

    /// Describes each setting in which this stored configuration differs from `wanted`, with both values.
    fileprivate func differences(from wanted: Self) -> [String] {
        var differences: [String] = []
        func compare<Value: Equatable>(_ name: String, _ path: KeyPath<Self, Value>, _ text: (Value) -> String) {
            guard self[keyPath: path] != wanted[keyPath: path] else { return }
            differences.append("\(name) \(text(self[keyPath: path])), not \(text(wanted[keyPath: path]))")
        }
        func names(_ regions: [RegionID]) -> String { regions.map(\.rawValue).joined(separator: ",") }
        compare("regions", \.regions, names)
        compare("local", \.local, \.rawValue)
        compare("tiers", \.tiers) { $0.isEmpty ? "none" : $0.map(names).joined(separator: ";") }
        compare("suspectAfterMilliseconds", \.suspectAfterMilliseconds) { "\($0)" }
        compare("historyCapacity", \.historyCapacity) { "\($0)" }
        compare("automaticFailover", \.automaticFailover) { "\($0)" }
        compare("leaseMilliseconds", \.leaseMilliseconds) { $0.map { "\($0)" } ?? "none" }
        // Compare this setting only if the program specifies it; otherwise `run()` stores a default, which is no
        // mismatch.
        if wanted.detectorPauseAfterMilliseconds != nil {
            compare("detectorPauseAfterMilliseconds", \.detectorPauseAfterMilliseconds) { $0.map { "\($0)" } ?? "none" }
        }
        return differences
    }
}
