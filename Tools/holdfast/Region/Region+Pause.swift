import ArgumentParser
import HoldfastCore
import HoldfastTextFormats
import HoldfastToolOptions

extension Region {
    struct Pause: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "pause",
            abstract: "Pause the replay to a region; appends continue.",
            discussion: """
                With --for or --until, the pause expires: 'holdfast replay' or a ReplayService resumes the replay at \
                that time, even after a restart. Otherwise the pause lasts until you run 'region resume'. Pausing a \
                region that is already paused replaces the reason and the expiry time.

                Examples:
                  holdfast region pause ./store --region eu --reason 'db is moved' --for 1h
                  holdfast region pause ./store --region eu-west-1 --until '2026-12-20 14:00'
                  holdfast region pause ./store --region eu --reason 'waits for the new schema'
                """
        )

        @OptionGroup var target: Target
        @Option(help: "The reason, shown with the region's status; at most 1,024 bytes.")
        var reason = ""
        @Option(name: .customLong("for"), help: ArgumentHelp("The length of the pause.", valueName: "duration"))
        var length: DurationArgument?
        @Option(
            help: ArgumentHelp("The end of the pause: \(TypedTime.help).", valueName: "time"),
            transform: TypedTime.init
        )
        var until: TypedTime?
        @Option(help: "The end of the pause in milliseconds since 1970 (UTC).")
        var untilMs: Int64?

        func validate() throws {
            guard reason.utf8.count <= 1024 else { throw ValidationError("--reason has more than 1,024 bytes.") }
            guard [length != nil, until != nil, untilMs != nil].filter(\.self).count <= 1 else {
                throw ValidationError("Give only one of --for, --until and --until-ms.")
            }
            guard length?.milliseconds != 0 else { throw ValidationError("--for must be at least 1ms.") }
        }

        func run() async throws {
            try await target.change { store, more in
                let before = try await store.statistics(of: target.region)
                let events = try await store.execute(
                    .pause(target.region, reason: reason, until: try pauseEnd(store.now)),
                    ["forMs": length?.milliseconds]
                )
                .events
                more = Self.fields(before, try await store.statistics(of: target.region))
                return events
            }
        }

        /// Converts the end of the pause to the store's clock, which reads `now`; nil if no time is given.
        private func pauseEnd(_ now: Timestamp) throws -> Timestamp? {
            // `--until` is in the machine's wall-clock time. If the store's clock differs from that by more than a
            // minute, the end of the pause is shifted by the difference below.
            let wall = Timestamp(milliseconds: SystemTime().wallMilliseconds)
            let end = until?.after(wall) ?? untilMs.map { Timestamp(milliseconds: $0) }
            guard let end else { return nil }
            until?.explain("--until", as: end)
            guard end > wall else {
                let option = until.map { "--until \($0.text)" } ?? "--until-ms \(end.milliseconds)"
                throw ValidationError("\(option) is in the past: the time is \(timeText(wall)).")
            }
            let ahead = now.milliseconds(since: wall)
            return ahead.magnitude > 60_000 ? end.advanced(by: ahead) : end
        }

        /// The output fields for the new pause's reason and end, and for the earlier pause if it replaced one.
        private static func fields(_ before: QueueStatistics, _ after: QueueStatistics) -> [Field] {
            let reason = after.pauseReason
            let fields = [
                Field("pauseReason", reason, as: "reason", reason.isEmpty ? "none" : reason),
                Field("pausedUntilMs", after.pausedUntil, as: "until", after.pausedUntil?.text ?? "it is resumed"),
            ]
            guard before.isPaused else { return fields }
            let old = before.pauseReason.isEmpty ? "no reason" : "'\(before.pauseReason)'"
            let until = before.pausedUntil.map { ", until \($0.text)" } ?? ""
            let replaced = "was already paused, with \(old)\(until); the new pause replaces that"
            return fields + [Field("replacedReason", before.pauseReason, as: "before", replaced)]
        }
    }
}
