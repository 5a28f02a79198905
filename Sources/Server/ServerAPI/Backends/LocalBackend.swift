private import FoundationEssentials
package import HoldfastCore
package import HoldfastPlatform
package import Logging
package import RaftApply

/// A standalone store in the node's directory.
///
/// A store cannot exist without a deployment, so in an empty directory the node waits until the first `/configure` or
/// `holdfast init` creates one.
package final class LocalBackend: Backend {
    package let name: String
    package let path: String
    private let options: StoreOptions
    private let controller = Lock<RegionFailoverController?>(nil)
    /// Whether a task is opening or creating the store.
    private let isBusy = Lock(false)

    /// Opens the store at `path` if there is one.
    package init(_ name: String, at path: String, options: StoreOptions) async throws(HoldfastError) {
        var options = options
        options.isPartOfService = false
        (self.name, self.path, self.options) = (name, path, options)
        ScratchDirectory.removeAbandoned(in: Self.scratchParent)
        try await openIfPresent()
    }

    package var logger: Logger { options.logger }
    package var replicated: ReplicaBackend? { nil }

    /// The interface through which commands are executed on the store; nil until the store exists.
    package var target: (any ControlTarget)? { controller.withLock { $0 }.map { LocalQueues($0) } }

    package var failure: HoldfastError? {
        do throws(HoldfastError) { try target?.store.checkUsable() } catch { return error }
        return nil
    }

    package func wait(for consistency: ReadConsistency) throws(HoldfastError) { try target?.store.checkUsable() }

    package func view(_ consistency: ReadConsistency) async throws(HoldfastError) -> ReplicaView {
        guard let target else { return ReplicaView(index: 0, machine: nil, queues: []) }
        return try await target.read { (view) throws(HoldfastError) in try ReplicaView(view, index: 0) }
    }

    /// The directory for temporary copies of the store: `TMPDIR`, or else `/var/tmp`.
    ///
    /// The store's own directory must hold no other files, and `/tmp` is often a tmpfs, which would keep the copy in
    /// memory.
    private static var scratchParent: String { ProcessInfo.processInfo.environment["TMPDIR"] ?? "/var/tmp" }

    package func makeRoomForCopy() throws(HoldfastError) -> ScratchDirectory {
        try system { () throws(SystemError) in try ScratchDirectory(in: Self.scratchParent) }
    }

    package func checkRoom(for bytes: Int) async throws(HoldfastError) {
        let isTight = (try? FileSystem.freeBytes(at: path)) ?? .max < 1 << 20
        guard let store = target?.store, isTight || store.spaceRefusal != nil else { return }
        // The last refusal may be out of date, because a load balancer sends no appends to a node that is not ready. An
        // empty transaction asks for the space again.
        try await store.transact(adding: [bytes]) { (_) throws(HoldfastError) in }
    }

    package func declare(_ deployment: DeploymentChange) async throws -> Bool {
        try await create {
            // LOCK records whether the directory had a store, which opening has checked. Without that file, any other
            // one may be what remains of a store.
            let remains = FileSystem.exists(path + "/LOCK") ? [] : try FileSystem.occupants(of: path)
            let recovered = (try? FileSystem.names(in: path + "/" + FileSystem.lostAndFound)) ?? []
            guard let name = remains.first ?? recovered.first.map({ FileSystem.lostAndFound + "/" + $0 }) else {
                return deployment
            }
            throw HoldfastError(
                code: .alreadyExists,
                message: "'\(path)' has no store, but contains '\(name)', so the declared deployment was not created. "
                    + "If a store has gone missing, restore it. Otherwise give the node an empty directory."
            )
        }
    }

    package func create(_ change: () throws -> DeploymentChange) async throws -> Bool {
        try await exclusively {
            try await openIfPresent()
            guard target == nil else { return false }
            let change = try change()
            var configuration = change.configuration
            // Set the default for `detectorPauseAfterMilliseconds` now. Otherwise the failure detector would set it,
            // and so change the configuration, just after `/configure` has responded.
            configuration.detectorPauseAfterMilliseconds =
                configuration.detectorPauseAfterMilliseconds ?? configuration.suspectAfterMilliseconds
            let created = try await RegionFailoverController.create(
                at: path,
                configuration: configuration,
                limits: change.limits(changing: .unlimited),
                options: options
            )
            controller.withLock { $0 = created }
            return true
        }
    }

    /// Runs the failure detector and `work` once the store exists, until the task is cancelled or the store fails.
    package func run(_ work: @escaping @Sendable (any ControlTarget) async throws -> Void) async throws {
        while target == nil {
            try await Task.sleep(for: .milliseconds(50))
            do {
                if FileSystem.exists(path + "/" + DataFile.name) { try await exclusively { try await openIfPresent() } }
            } catch let error as HoldfastError where error.code == .inUse {
                // Another program has created the store and still has it open, so try again in the next iteration.
            }
        }
        guard let controller = controller.withLock({ $0 }), let target else { return }
        try await withThrowingDiscardingTaskGroup { group in
            group.addTask { try await work(target) }
            if let failure = await controller.tickUntilCancelled() { throw failure }
        }
    }

    package func close() async { await controller.withLock { $0 }?.close() }

    private func openIfPresent() async throws(HoldfastError) {
        guard target == nil else { return }
        do throws(HoldfastError) {
            let opened = try await RegionFailoverController.open(at: path, options: options)
            controller.withLock { $0 = opened }
        } catch {
            // Ignore the error only if the directory never had a store. If it had one, creating a new store would hide
            // the data loss.
            guard error.code == .notFound, error.reason == nil else { throw error }
        }
    }

    private func exclusively<Value>(_ body: () async throws -> Value) async throws -> Value {
        while isBusy.withLock({ exchange(&$0, with: true) }) { try await Task.sleep(for: .milliseconds(5)) }
        defer { isBusy.withLock { $0 = false } }
        return try await body()
    }
}
