import ArgumentParser
import HoldfastCore
import HoldfastLMDB
import HoldfastPlatform
import HoldfastTextFormats
import HoldfastZstd
import RaftApply

struct Info: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "info",
        abstract: "Show a store's identity, acting primary, queued entries and settings.",
        discussion: """
            Works while another process has the store open. With --format prometheus, it prints the store's metrics in \
            the Prometheus text format, for example for the textfile collector of the node exporter. For a snapshot \
            file of a RaftPlug, it also shows the member, the log index, and whether the snapshot is a rollback.

            If no process has the store open, it says whether the last one closed it cleanly. In JSON, closedCleanly \
            is null while the store is open, or if its files do not say.

            Examples:
              holdfast info ./store
              holdfast info ./store --format prometheus > holdfast.prom
            """
    )

    @OptionGroup var argument: StorePath
    @Option(
        help: """
            The output format (default: a table on a terminal, otherwise JSON). With json and jsonl, errors are \
            printed as JSON on standard error.
            """
    )
    var format: InfoFormat?

    enum InfoFormat: String, CaseIterable, ExpressibleByArgument {
        case table, json, jsonl, csv, prometheus
    }

    func run() throws {
        guard format != .prometheus else { return try printMetrics() }
        let reader = try argument.openReader()
        let snapshot = try PlugSnapshot.open(argument.store)
        let state = try Self.state(of: reader)
        let size = try snapshot.map { UInt64($0.fileBytes) } ?? reader.size()
        let (superblock, machine) = (state.superblock, state.machine)
        let user = try StoreLocation(argument.given).owner()
        let shutdown = user == nil && FileSystem.isDirectory(argument.store) ? LastShutdown(of: argument.store) : nil
        let mode = superblock.mode == .local ? "local" : "replicated"
        let primary = machine.actingPrimary
        let format = format.flatMap { Format(rawValue: $0.rawValue) } ?? (Output.isTerminal ? .table : .json)
        var more = (snapshot?.fields ?? []) + Self.fields(superblock.unqueued) + machine.configuration.fields
        // New fields go last, because scripts may select the columns of CSV by number.
        more.append(Field("closedCleanly", shutdown?.isClean, as: "last shutdown", shutdown?.text))
        if superblock.mode != .local { more += Self.indices(reader) }
        try format.print(
            [
                Field("store", argument.store), Field("uuid", superblock.store.description),
                Field("format", UInt64(superblock.version)), Field("createdMs", superblock.created, as: "created"),
                Field("mode", mode, superblock.isIncomplete ? "\(mode), incomplete: a load did not finish" : mode),
                Field(json: "backedUpMs", superblock.backedUp), Field(json: "incomplete", superblock.isIncomplete),
                Field(text: "backup", superblock.backedUp.map { "made \($0.text)" } ?? "no"),
                Field("fileBytes", size, as: "file size", bytesText(size)),
                Field("actingPrimary", primary, as: "acting primary", primary?.rawValue ?? "unknown"),
                Field("epoch", machine.epoch), Field("regions", state.queues.count),
                Field("entries", state.queues.reduce(into: UInt64(0)) { $0 &+= $1.entries }),
                Field("lmdb", HoldfastLMDB.Environment.version), Field("zstd", FrameCodec.version),
                Field(json: "open", user != nil),
                Field("openedBy", user, as: "opened by", user.map(Advice.owner) ?? "no process"),
            ] + more
        )
    }

    /// Reads the state; a replica has none before it is configured, but it can have unqueued writes to report.
    private static func state(of reader: StoreReader) throws -> StoreState {
        do {
            return try reader.state()
        } catch {
            for record in (try? reader.superblock().unqueued) ?? [] { HoldfastTool.warn("\(record).") }
            throw error
        }
    }

    /// The index of a replica's last command, and the index after which its engine must deliver the log again.
    ///
    /// A store in which they cannot be read is still described; `check` reports the damage.
    private static func indices(_ reader: StoreReader) -> [Field] {
        let found = try? reader.withSnapshot { (view) throws(HoldfastError) in
            (try view.lastCommandIndex(), view.superblock.processedIndex)
        }
        guard let (applied, processed) = found else { return [] }
        return [
            Field("appliedIndex", applied, as: "applied index", "\(applied)"),
            Field("durableIndex", max(applied, processed), as: "durable index", "\(max(applied, processed))"),
        ]
    }

    private static func fields(_ unqueued: [UnqueuedWrites]) -> [Field] {
        let objects = unqueued.map { record in
            JSON.object([
                ("region", record.region.json), ("writes", record.count.json), ("firstIndex", record.firstIndex.json),
                ("lastIndex", record.lastIndex.json), ("reason", "\(record.reason)".json),
            ])
        }
        return [Field(json: "unqueued", objects)] + unqueued.map { Field(text: "unqueued", $0.description) }
    }

    private func printMetrics() throws {
        let staleness = argument.waitForReplica()
        let place = StoreLocation(argument.given)
        let reader = try place.openReader()
        let (size, user) = (try reader.size(), try place.owner())
        let exposition = try reader.withSnapshot { (view) throws(HoldfastError) in
            StoreExposition(
                path: argument.store,
                state: try StoreState(view),
                metrics: try QueueMetrics(view),
                space: try view.space(),
                fileBytes: size,
                isOpen: user != nil,
                member: MemberState(place, staleness),
                hasIgnoredRestore: place.hasIgnoredRestore
            )
        }
        let output = Output()
        output.text(exposition.text)
        try output.flush()
    }
}

extension PlugSnapshot {
    fileprivate var fields: [Field] {
        guard let trailer else { return [] }
        // A copy for a rollback belongs to no member, and its state has no index in the log.
        let manifest = trailer.manifest
        let member = manifest.member.isEmpty ? nil : manifest.member
        let last = max(manifest.index, trailer.processedIndex ?? 0)
        let index = trailer.isRollback && last == RaftRows.Applied.restoredIndex ? nil : last
        let json = JSON.object([
            ("member", member.json), ("index", index.json), ("rollback", trailer.isRollback.json),
            ("offset", range.lowerBound.json),
        ])
        let parts = [
            "of a RaftPlug", member.map { "by member \($0)" }, index.map { "at index \($0)" },
            range.lowerBound > 0 ? "after \(counted(UInt64(range.lowerBound), "byte")) of other data" : nil,
        ]
        return [
            Field("snapshot", json, parts.compactMap(\.self).text),
            Field(text: "rollback", trailer.isRollback ? "yes: members install it even over a newer state" : "no"),
        ]
    }
}

extension FailoverConfiguration {
    /// The settings of a deployment: one object in JSON, in the format that `simulate` and the node read; in a table,
    /// one line per setting.
    var fields: [Field] {
        let order = tiers.isEmpty ? "any region" : tiers.map(\.text).joined(separator: "; then ")
        return [
            Field(json: "configuration", json), Field(text: "automatic failover", automaticFailover ? "on" : "off"),
            Field(text: "suspect after", "\(durationText(suspectAfterMilliseconds)) of silence"),
            Field(text: "may be promoted", order),
            Field(text: "history", "the last \(counted(UInt64(clamping: historyCapacity), "event"))"),
            Field(
                text: "detector pause",
                detectorPauseAfterMilliseconds.map { "after \(durationText($0)) without a tick" } ?? "off"
            ),
        ]
    }
}
