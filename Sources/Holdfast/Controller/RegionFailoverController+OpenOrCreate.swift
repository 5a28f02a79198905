internal import Logging
public import RegionFailover
public import ReplayFormat
public import ReplayStore

extension RegionFailoverController {
    /// Opens the store at `path`, or creates one if there is none.
    ///
    /// A service can call this at each start. If the first start was killed while it was creating the store, the next
    /// one creates it again. An existing store keeps its own configuration and limits, and a warning is logged if they
    /// differ from the given ones. Use ``openOrCreate(at:applying:limits:options:time:)`` to apply the given
    /// configuration instead, and ``setLimits(_:for:)`` to change the limits.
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
    ///   - configuration: The regions of a new store, and how failover treats them.
    ///   - limits: The limits of each queue of a new store.
    ///   - options: How the store is opened.
    ///   - time: The source of the controller's time.
    /// - Returns: The open controller.
    /// - Throws: ``HoldfastError``, as ``open(at:options:time:)`` and
    ///   ``create(at:configuration:limits:options:time:)``.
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
        controller.logDifferences(from: configuration)
        await controller.logDifferences(from: limits)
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
    ///   - limits: The limits of each new queue. Existing queues keep theirs, and a warning is logged if they differ;
    ///     change those with ``setLimits(_:for:)``.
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
        do throws(HoldfastError) {
            try await controller.apply(configuration, limits)
        } catch {
            await controller.close()
            throw error
        }
        await controller.logDifferences(from: limits)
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

    /// Replaces the stored configuration with `wanted`, and gives `limits` to the queues of the regions that it adds.
    private func apply(_ wanted: FailoverConfiguration, _ limits: QueueLimits) async throws(HoldfastError) {
        var wanted = wanted
        if configuration.detectorPauseAfterMilliseconds != nil, wanted.detectorPauseAfterMilliseconds == nil {
            // Keep the default value that `run()` has stored. Otherwise each start would change the configuration
            // twice: clearing the value here, and setting it again in `run()`.
            wanted.detectorPauseAfterMilliseconds = wanted.suspectAfterMilliseconds
        }
        let (clock, new) = (clock, wanted)
        _ = try await store.transact { (transaction) throws(HoldfastError) in
            let added = new.regions.filter { !transaction.regions.contains($0) }
            let command = FailoverCommand.configure(new, limits: nil, force: false, ifEpoch: nil)
            let outcome = try command.execute(in: &transaction, now: clock.now)
            if !added.isEmpty {
                try transaction.setLimits([RegionID: QueueLimits](uniqueKeysWithValues: added.map { ($0, limits) }))
            }
            return outcome
        }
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
