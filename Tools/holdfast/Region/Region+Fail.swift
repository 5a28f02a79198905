import ArgumentParser
import HoldfastCore
import HoldfastPlatform
import HoldfastTextFormats

extension Region {
    struct Fail: AsyncParsableCommand, Interruptible {
        static let configuration = CommandConfiguration(
            commandName: "fail",
            abstract: "Declare the acting primary failed, and promote the next region.",
            discussion: """
                Run 'holdfast region plan' first to see which region will be promoted. A region that is marked \
                needsResync or has dead letters is promoted only with --force. The new epoch is a fencing token: pass \
                it to every system that must reject requests from the old primary.

                If the old primary has had a lease, the command waits until that has expired. Unless the successor \
                takes leases, it also waits while a replay delivers that region's queue. Meanwhile it prints the \
                number of the pending failover (its 'closing' number). To skip the wait, power the old primary off \
                after that number has appeared, and then run the command again with --primary-is-off and that number.

                Examples:
                  holdfast region fail ./store --region us-east-1 --if-epoch 1
                  holdfast region fail ./store --region us-east-1 --to ap-northeast-1
                """
        )

        @OptionGroup var target: Target
        @Option(
            name: .customLong("to"),
            help: ArgumentHelp("Promote this region instead of the next one.", valueName: "region"),
            completion: .regions,
            transform: regionArgument
        )
        var successor: RegionID?
        @Flag(
            help: "With --to: promote the region even if it lacks writes, has missed its heartbeats or is in no tier."
        )
        var force = false
        @Option(
            help: ArgumentHelp(
                "Complete the pending failover with this number without waiting for leases. Use it only if the old "
                    + "primary was powered off after that failover began.",
                valueName: "closing"
            )
        )
        var primaryIsOff: UInt64?
        @OptionGroup var epoch: EpochOption
        @OptionGroup var cause: ReasonOption

        func validate() throws {
            guard primaryIsOff == nil || successor == nil else {
                throw ValidationError("--primary-is-off completes a pending failover, so it cannot be used with --to.")
            }
            guard force, successor == nil else { return }
            throw ValidationError("--force needs --to, which names the region to promote.")
        }

        var afterInterruption: String? {
            Region.afterInterruptedChange
        }

        /// Waits while 'holdfast replay' delivers the successor's queue.
        ///
        /// That command needs the store between its sends, so the controller cannot wait for it with the store open.
        private func waitForReplayCommand() throws {
            let store = target.argument.store
            guard primaryIsOff == nil, !StoreLocation(store).isRemote else { return }
            var wait: BacklogWait?
            while true {
                // The failover itself reports a store that cannot be read.
                guard let reader = try? StoreLocation(store).openReader(), let queues = try? reader.state().queues
                else { return }
                let plan = try? reader.withSnapshot { (view) throws(HoldfastError) in try view.failoverPlan() }
                guard let queue = queues.first(where: { $0.region == successor ?? plan?.successor }), !queue.isPaused,
                    (try? FileLock.isHeld(TransientStore.lockPath(store, queue.region))) == true
                else { return }
                let now = SystemTime().elapsedMilliseconds
                wait = wait ?? BacklogWait(queues, now: now)
                guard case .backlog = wait?.update(queue, now: now) else { return }
                try Task.checkCancellation()
                System.sleep(milliseconds: 20)
            }
        }

        func run() async throws {
            try waitForReplayCommand()
            do {
                let command = FailoverCommand.failover(
                    of: target.region,
                    to: successor,
                    force: force,
                    ifEpoch: epoch.ifEpoch
                )
                try await target.promote(command, ["primaryIsOff": primaryIsOff, "reason": cause.reason])
            } catch let error as HoldfastError where error.code == .noSecondaryAvailable {
                var failure = Failure(error)
                failure.next = "holdfast region plan \(shellQuoted(target.argument.store))"
                throw failure
            }
        }
    }
}
