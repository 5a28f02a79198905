import ArgumentParser
import HoldfastCore
import HoldfastTextFormats
import HoldfastToolOptions

/// The option `--exhausted`: what happens to an entry after the last allowed attempt.
enum ExhaustionArgument: String, CaseIterable, ExpressibleByArgument, Sendable {
    case halt, park, parkKey
}

enum ReceiptsArgument: String, CaseIterable, ExpressibleByArgument, Sendable {
    case auto, required, off
}

extension Region {
    struct Replay: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "replay",
            abstract: "Show or set the replay settings of a region.",
            discussion: """
                Without options, this shows the settings, even while another process has the store open. With options, \
                it changes the given settings and keeps the others; 'none' removes a limit. The settings are saved in \
                the store, and apply to 'holdfast replay' and to every service that delivers from it.

                Once the region has refused an entry --attempts-max times, the --exhausted policy applies: 'halt' \
                pauses the replay, and 'park' and 'parkKey' make the entry a dead letter. Under 'parkKey', later \
                writes with the key of a dead letter become dead letters too; otherwise they overtake it.

                Examples:
                  holdfast region replay ./store --region eu-west-1
                  holdfast region replay ./store --region eu-west-1 --rate 500 --timeout 10s
                  holdfast region replay ./store --region eu --attempts-max 5 \\
                    --exhausted parkKey
                """
        )

        @OptionGroup var argument: StoreArgument
        @OptionGroup private var named: RequiredRegion
        @Option(
            help: ArgumentHelp(
                "The maximum number of entries in a batch. With the default of 256, HTTP batches grow beyond that "
                    + "while there is a backlog.",
                valueName: "n"
            )
        )
        var batchEntries: Count?
        @Option(help: ArgumentHelp("The maximum size of a batch.", valueName: "size"))
        var batchBytes: ByteCount?
        @Option(help: ArgumentHelp("The rate limit in entries per second, or none.", valueName: "n"))
        var rate: Limit<Count>?
        @Option(
            help: ArgumentHelp(
                """
                The rate limit in bytes of keys, values and clocks per second, or none. JSON adds about 150 bytes to \
                each write on the link, so limit small writes with --rate too.
                """,
                valueName: "size"
            )
        )
        var bytesRate: Limit<ByteCount>?
        @Option(help: ArgumentHelp("The timeout for sending one batch.", valueName: "duration"))
        var timeout: DurationArgument?
        @Option(help: ArgumentHelp("The maximum number of attempts for a refused entry, or none.", valueName: "n"))
        var attemptsMax: Limit<Count>?
        @Option(help: "What happens after the last attempt: halt, park or parkKey.")
        var exhausted: ExhaustionArgument?
        @Option(
            help: ArgumentHelp(
                "The maximum retry delay after the first failure; it doubles with each further failure. "
                    + "A value above the default of 100ms is also the minimum delay. Only a heartbeat can end that "
                    + "early, and never after a 429, a 503 or a rejection.",
                valueName: "duration"
            )
        )
        var backoffBase: DurationArgument?
        @Option(help: ArgumentHelp("The upper limit of the retry delay.", valueName: "duration"))
        var backoffMax: DurationArgument?
        @Option(
            help: """
                Whether a response needs the header Holdfast-Applied. auto demands it once the region has sent it, \
                and off accepts even a web page. Given alone, this option forgets that the region has sent it.
                """
        )
        var receipts: ReceiptsArgument?
        @OptionGroup var format: FormatOption

        private var region: RegionID { named.name }

        /// The fields of the request `change-replay`.
        private var change: JSONFields {
            [
                "batchEntries": batchEntries?.value, "batchBytes": batchBytes?.bytes, "rate": rate?.json(\.value),
                "bytesRate": bytesRate?.json(\.bytes), "timeoutMs": timeout?.milliseconds,
                "attemptsMax": attemptsMax?.json(\.value), "exhausted": exhausted?.rawValue,
                "backoffBaseMs": backoffBase?.milliseconds, "backoffMaxMs": backoffMax?.milliseconds,
                "receipts": receipts?.rawValue,
            ]
        }

        func validate() throws {
            for (field, range) in ReplaySettings.ranges {
                guard let value: UInt64 = try change.optional(field), !range.contains(value) else { continue }
                let option = field.replacing("Ms", with: "").replacing(/[A-Z]/) { "-" + $0.output.lowercased() }
                let sizes = ["batchBytes": "1B to 64MiB", "bytesRate": "1B or more"]
                let text = field.hasSuffix("Ms") ? "1ms to 1d" : sizes[field] ?? "1 to \(range.upperBound)"
                throw ValidationError("--\(option) must be \(text).")
            }
        }

        func run() async throws {
            let settings =
                change.all.isEmpty
                ? try argument.openReader().withSnapshot(at: region) { (view, _) throws(HoldfastError) in
                    try view.replaySettings(region)
                } : try await argument.withStore { try await set($0) }
            try format.forObject.print(settings.fields(region))
        }

        private func set(_ store: StoreAccess) async throws -> ReplaySettings {
            do {
                try checkBackoff(try await store.replaySettings(for: region))
                let request = ControlMessage("change-replay", ["region": region] + change)
                return try ReplaySettings(try await store.respond(to: request).members)
            } catch let error as HoldfastError where error.code == .damaged {
                errorOutput("\(error.message)\nAll settings that are not given get their default values.")
                try checkBackoff(.standard)
                let settings = try ReplaySettings.standard.changed(by: change)
                try await store.execute(.setReplaySettings(region, settings))
                return settings
            }
        }

        /// Throws if `--backoff-base` or `--backoff-max` would leave the base delay above the maximum delay.
        private func checkBackoff(_ present: ReplaySettings) throws {
            let base = Int64(backoffBase?.milliseconds ?? UInt64(present.backoffBaseMilliseconds))
            let most = Int64(backoffMax?.milliseconds ?? UInt64(present.backoffMaxMilliseconds))
            guard backoffBase != nil || backoffMax != nil, base > most else { return }
            throw ValidationError(
                "--backoff-base, \(durationText(base)), must not exceed --backoff-max, which is \(durationText(most))."
            )
        }
    }
}

extension ReplaySettings {
    fileprivate func fields(_ region: RegionID) -> [Field] {
        let refused =
            switch exhaustion {
            case .halt: "the replay is paused"
            case .park: "the entry is parked as a dead letter"
            case .parkKey: "the entry is parked, and every later one with its key"
            }
        let (entries, bytes) = (UInt64(batchEntriesMax), UInt64(batchBytesMax))
        let (timeout, attempts) = (Int64(timeoutMilliseconds), attemptsMax.map { UInt64($0) })
        let (base, most) = (Int64(backoffBaseMilliseconds), Int64(backoffMaxMilliseconds))
        let (rate, bytesRate) = (entriesPerSecondMax, bytesPerSecondMax)
        func limit(_ text: String?) -> String { text.map { "at most \($0)" } ?? "unlimited" }
        let unused = attempts == nil ? ", if there were a limit (--attempts-max)" : ""
        let growth = batchEntriesMax == Self.standard.batchEntriesMax ? "; more entries over HTTP during a backlog" : ""
        return [
            Field("region", region), Field(json: "batchEntries", entries), Field(json: "batchBytes", bytes),
            Field(text: "batch", "at most \(counted(entries, "entry", "entries")), \(bytesText(bytes))\(growth)"),
            Field("rate", rate, as: "entries per second", limit(rate?.text)),
            Field("bytesRate", bytesRate, as: "bytes per second", limit(bytesRate.map(bytesText))),
            Field("timeoutMs", timeout, as: "timeout per send", durationText(timeout)),
            Field("attemptsMax", attempts, as: "attempts per entry", limit(attempts.map { counted($0, "time") })),
            Field("exhausted", exhaustion.name, as: "after the last attempt", refused + unused),
            Field(json: "backoffBaseMs", base), Field(json: "backoffMaxMs", most),
            Field(text: "wait after a failure", "up to \(durationText(base)), doubling up to \(durationText(most))"),
            Field("receipts", receipts.rawValue),
        ]
    }
}
