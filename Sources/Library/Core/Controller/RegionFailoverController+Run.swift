internal import Logging

#if ServiceLifecycleSupport
public import ServiceLifecycle
#endif  // ServiceLifecycleSupport

extension RegionFailoverController {
    /// Runs the failure detector until the task is cancelled, then closes the controller.
    ///
    /// It calls ``tick()`` four times per `suspectAfterMilliseconds`, and also at the moment when the acting primary's
    /// silence reaches that time. Before each tick it records a heartbeat of the local region, because this process
    /// runs there, except under write-ahead replication. If the configuration has no `detectorPauseAfterMilliseconds`,
    /// it is set to `suspectAfterMilliseconds`, so that a suspension of this machine does not make the other regions
    /// suspect.
    ///
    /// ```swift
    /// let detector = Task { try await controller.run() }
    /// try await controller.heartbeat("eu")  // Repeat this whenever you hear from the region.
    ///
    /// // At shutdown:
    /// detector.cancel()
    /// try await detector.value
    /// ```
    ///
    /// A failed tick, for example on a full disk, does not end this method. The error is logged, ``health()`` reports
    /// it, and the next tick tries again.
    ///
    /// On return, the store is synced and closed. With swift-service-lifecycle, a graceful shutdown also ends this
    /// method. If a ``ReplayService`` still sends from the store then, the store stays open, and that service closes it
    /// when it ends.
    ///
    /// - Throws: ``HoldfastError`` with `closed`, `poisoned` or `forkedChild` when the store cannot be used any more.
    public func run() async throws {
        #if ServiceLifecycleSupport
        let failure = await cancelWhenGracefulShutdown { await self.tickUntilCancelled() }
        if failure == nil, Task.isShuttingDownGracefully, !Task.isCancelled, shutdownRefCount.deferClose() { return }
        #else
        let failure = await tickUntilCancelled()
        #endif  // ServiceLifecycleSupport
        await close()
        if let failure { throw failure }
    }

    /// Runs the failure detector; returns the error that made the store unusable, or nil after a cancellation.
    package func tickUntilCancelled() async -> HoldfastError? {
        var concerns: [[String]] = []
        var failed: HoldfastError?
        while true {
            let health = await health()
            // Log the health report only when the list of problems differs from that of the previous iteration.
            let now = [health.concerns] + health.regions.map(\.concerns)
            if now != concerns, !(concerns.isEmpty && health.isGood) {
                store.options.logger.log(level: health.isGood ? .notice : .warning, "Health: \(health)")
            }
            concerns = now
            do throws(HoldfastError) {
                try await pauseDetectorByDefault()
                // Under write-ahead replication, a region is alive only if its database responds.
                if store.options.isPartOfService, (try? await store.read { $0.superblock.hasWAL }) != true {
                    try await heartbeat(configuration.local)
                }
                try await tick()
                failed = nil
            } catch {
                if error.code == .closed || error.code == .poisoned || error.code == .forkedChild { return error }
                // Keep the failure detector running: the error can be temporary, such as a full disk, or come from
                // another call that shared the transaction.
                tickFailure = error
                if error.code != failed?.code || error.field != failed?.field {
                    store.options.logger.error(
                        "A tick failed; no region is suspected until one succeeds",
                        metadata: ["holdfast.error": "\(error)"]
                    )
                }
                failed = error
            }
            // Sleep in steps, so that a shorter `suspectAfterMilliseconds` applies before the old interval has passed.
            let machine = failover.committed
            var left = machine.millisecondsUntilTick(now: self.now)
            while left > 0, configuration == machine.configuration, !Task.isCancelled {
                try? await clock.source.polling.sleep(milliseconds: min(left, 500))
                left -= 500
            }
            if Task.isCancelled { return nil }
        }
    }
}

#if ServiceLifecycleSupport
extension RegionFailoverController: Service {}
#endif  // ServiceLifecycleSupport
