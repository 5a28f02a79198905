import ArgumentParser
import HoldfastCore
import HoldfastTextFormats
import HoldfastToolOptions

extension Region {
    struct Limits: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "limits",
            abstract: "Show or set the limits of the queues.",
            discussion: """
                Without options, this shows the limits and the current usage, even while another process has the store \
                open. With options, it sets the given limits and keeps the others; 'none' removes a limit.

                If the new limits would drop entries from a queue whose overflow policy is 'dropOldest', the command \
                only prints a plan. Add --yes to set the limits and drop the oldest entries immediately, which also \
                frees space in a store on a full disk.

                Sizes refer to the bytes as stored, and are written like 4096, 64MiB or 10GB. Durations are written \
                like 250ms, 30s, 5min, 2h or 7d.

                Examples:
                  holdfast region limits ./store
                  holdfast region limits ./store --region eu-west-1 --bytes 10GiB --age 7d
                  holdfast region limits ./store --total-bytes 100GiB
                """
        )

        @OptionGroup var argument: StoreArgument
        @OptionGroup private var named: RegionOption
        @Option(help: ArgumentHelp("The maximum number of entries in the queue, or none.", valueName: "n"))
        var entries: Limit<Count>?
        @Option(help: ArgumentHelp("The maximum size of the queue, or none.", valueName: "size"))
        var bytes: Limit<ByteCount>?
        @Option(help: ArgumentHelp("The maximum age of a queued entry, or none.", valueName: "duration"))
        var age: Limit<DurationArgument>?
        @Option(help: "What happens when an append would exceed a limit: reject or dropOldest.")
        var overflow: OverflowArgument?
        @Option(
            help: ArgumentHelp(
                "The percentage of the total limits that is reserved for the region, 0 to 100. Regions with 'none' "
                    + "split half of the unreserved capacity equally.",
                valueName: "percent"
            )
        )
        var share: Limit<Count>?
        @Flag(help: "Remove all other limits of the region.")
        var none = false
        @Option(help: ArgumentHelp("The maximum number of entries across all queues, or none.", valueName: "n"))
        var totalEntries: Limit<Count>?
        @Option(help: ArgumentHelp("The maximum combined size of all queues, or none.", valueName: "size"))
        var totalBytes: Limit<ByteCount>?
        @Flag(help: "Apply the change even if it drops entries.")
        var yes = false
        @OptionGroup var binding: PlanOption
        @OptionGroup var format: FormatOption

        private var region: RegionID? { named.given }

        private var setsRegion: Bool {
            entries != nil || bytes != nil || age != nil || overflow != nil || share != nil || none
        }
        private var setsTotal: Bool { totalEntries != nil || totalBytes != nil }

        func validate() throws {
            if setsRegion, region == nil {
                throw ValidationError("Use --region to name the region whose limits to set.")
            }
            if let percent = share?.most?.value, percent > 100 {
                throw ValidationError("--share must be 0 to 100 per cent of the total.")
            }
        }

        func run() async throws {
            if setsRegion || setsTotal {
                let isSet = try await argument.withStore { store in try await set(store) }
                guard isSet else { return }
            }
            try show()
        }

        // MARK: Setting

        /// Sets the limits and drops the entries that exceed them.
        ///
        /// If entries would be dropped and `--yes` is missing, this only prints the plan and returns false.
        private func set(_ store: StoreAccess) async throws -> Bool {
            let queues = try await store.statistics()
            var wanted: [RegionID: QueueLimits] = [:]
            if setsRegion, let region {
                guard let queue = queues.first(where: { $0.region == region }) else {
                    throw HoldfastError.unknownRegion(region)
                }
                wanted[region] = try queue.limits.changed(by: change)
            }
            let total = try await store.totalLimits().changed(by: totalChange)
            let before = try await store.dropEstimates(now: store.now)
            // For other regions, ignore entries that the current limits would drop anyway.
            let drops = try await store.dropEstimates(of: wanted, total: total, now: store.now).filter {
                region,
                estimate in
                region == self.region || estimate.entries > before[region]?.entries ?? 0
            }
            let digest = try await store.planDigest(dropping: drops)
            guard yes || drops.isEmpty else {
                let fields = [
                    Field(json: "verb", "region limits"), Field(json: "store", argument.store),
                    Field(json: "region", region),
                ]
                try format.forObject.printPlan("set the limits", fields, dropping: drops, digest)
                return false
            }
            try binding.check(digest)
            // Set the region's limits before the total limits, so that nothing has changed if the store refuses them.
            if setsRegion {
                _ = try await store.respond(to: ControlMessage("change-limits", ["region": region] + change))
            }
            if setsTotal { _ = try await store.respond(to: ControlMessage("change-limits", totalChange)) }
            // Start with the queue that has the most to drop, since the others may then fit within the total limits.
            for (region, _) in drops.sorted(by: { $0.value.entries > $1.value.entries }) {
                try await store.execute(.dropExcess(region))
            }
            warnIfUnlimited(wanted, total)
            return true
        }

        /// Warns that 'dropOldest' has no effect on a queue without limits.
        private func warnIfUnlimited(_ wanted: [RegionID: QueueLimits], _ total: TotalLimits) {
            guard overflow?.policy == .dropOldest, total == .unlimited, HoldfastTool.takesText else { return }
            for (region, limits) in wanted {
                guard limits.entriesMax == nil, limits.bytesMax == nil, limits.ageMaxMilliseconds == nil else {
                    continue
                }
                errorOutput(
                    "holdfast: The queue of region '\(region)' has no limit, so nothing is dropped. Add --entries or "
                        + "--bytes: the oldest entries over that limit are dropped at once."
                )
            }
        }

        /// The fields of the request `change-limits` for the region.
        private var change: JSONFields {
            let given: JSONFields = [
                "entries": entries?.json(\.value), "bytes": bytes?.json(\.bytes), "ageMs": age?.json(\.milliseconds),
                "overflow": overflow?.policy.name, "sharePercent": share?.json(\.value),
            ]
            let removed = none ? QueueLimits.names.filter { !given.contains($0) } : []
            return given + JSONFields(removed.map { ($0, .null) })
        }

        private var totalChange: JSONFields {
            ["entries": totalEntries?.json(\.value), "bytes": totalBytes?.json(\.bytes)]
        }

        // MARK: Showing

        private func show() throws {
            let (state, total) = try argument.openReader().withSnapshot { (view) throws(HoldfastError) in
                (try StoreState(view), try view.totalLimits())
            }
            try state.check(region, argument.store)
            let printer = ListPrinter(format.forList)
            for queue in state.queues where region == nil || queue.region == region {
                try printer.row(queue.limitFields(state.now, state.queues.map(\.limits)))
            }
            if region == nil || setsTotal { try printer.row(total.fields(state.queues)) }
            try printer.end(empty: "The deployment has no region.")
        }
    }
}

extension Limit {
    /// The limit as a field of a request, in which null removes it.
    func json(_ number: (Value) -> UInt64) -> JSON { most.map(number).json }
}

extension Format {
    /// Prints the entries that a change would drop, and the command that applies it.
    ///
    /// `plan`: A short description of the change.
    /// `fields`: The JSON fields that precede `drops`.
    func printPlan(_ plan: String, _ fields: [Field], dropping drops: [RegionID: DropEstimate], _ digest: PlanDigest)
        throws
    {
        var (rows, lines): ([JSON], [Field]) = ([], [])
        for (region, estimate) in drops.sorted(by: { $0.key < $1.key }) {
            guard let positions = estimate.positions else { continue }
            rows.append(.object([("region", region.json), ("entries", estimate.entries.json)] + positions.members))
            let range = "positions \(positions.lowerBound) to \(positions.upperBound)"
            let drop = "drops \(counted(estimate.entries, "entry", "entries")), \(range)"
            lines.append(Field(text: region.rawValue, drop))
        }
        try printPlan(plan, fields + [Field(json: "drops", rows)] + lines, next: digest.applied())
    }
}

extension QueueStatistics {
    fileprivate func limitFields(_ now: Timestamp, _ all: [QueueLimits]) -> [Field] {
        let (oldest, age) = (oldestMilliseconds(now: now), limits.ageMaxMilliseconds)
        let share = limits.sharePercent
        let unset = decimal(QueueLimits.unsetSharePercent(all))
        return [
            Field("region", region), Field("entries", entries), Field("limitEntries", limits.entriesMax, as: "of"),
            Field("storedBytes", storedBytes, as: "stored", bytesText(storedBytes)),
            Field("limitBytes", limits.bytesMax, as: "of", limits.bytesMax.map(bytesText)),
            Field("oldestMs", oldest, as: "oldest", oldest.map(durationText)),
            Field("limitAgeMs", age, as: "of", age.map { durationText(Int64(clamping: $0)) }),
            Field("overflow", limits.overflow.name),
            Field("sharePercent", share, as: "share", share.map { "\($0) %" } ?? "(\(unset) %)"),
            useField(limitUse(at: now)),
        ]
    }
}

extension TotalLimits {
    /// The row for all queues together, which has no region.
    fileprivate func fields(_ queues: [QueueStatistics]) -> [Field] {
        let entries = queues.reduce(into: UInt64(0)) { $0 &+= $1.entries }
        let bytes = queues.reduce(into: UInt64(0)) { $0 &+= $1.storedBytes }
        return [
            Field("region", JSON.null, "(all)"), Field("entries", entries), Field("limitEntries", entriesMax, as: "of"),
            Field("storedBytes", bytes, as: "stored", bytesText(bytes)),
            Field("limitBytes", bytesMax, as: "of", bytesMax.map(bytesText)),
        ] + ["oldest", "of", "overflow", "share"].map { Field(text: $0, "-") } + [useField(use(of: queues))]
    }
}

/// The field for the fraction of a limit that is in use.
private func useField(_ use: Double?) -> Field { Field("use", use, use.map { "\(decimal($0 * 100)) %" }) }
