import ArgumentParser
import HoldfastCore
import HoldfastTextFormats

struct Region: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "region",
        abstract: "Show and change the regions' roles and states.",
        discussion: """
            Example, to replace a primary that has failed:
              holdfast region plan ./store
              holdfast region fail ./store --region us-east-1 --if-epoch 1
            """,
        subcommands: [
            Status.self, Plan.self, Fail.self, Heartbeat.self, Readmit.self, Switchover.self, Pause.self, Resume.self,
            MarkResync.self, ClearResync.self, Limits.self, Replay.self, LeaseTime.self, Follow.self, Add.self,
            Remove.self, Failover.self,
        ]
    )

    struct Target: ParsableArguments {
        @OptionGroup var argument: StoreArgument
        @OptionGroup private var named: RequiredRegion
        @OptionGroup var format: FormatOption

        var region: RegionID { named.name }

        /// Runs `body` to change the store, and prints the events that it returns and the region's new role and state.
        ///
        /// `body` can add further output fields to `more`.
        func change(
            _ body: (StoreAccess, _ more: inout [Field]) async throws -> [FailoverEvent]
        ) async throws {
            var more: [Field] = []
            let (events, status) = try await argument.withStore { store in
                let events = try await body(store, &more)
                // The change has been committed, so report it even if the store cannot be read now.
                return (events, try? await store.state().machine.regions.first { $0.region == region })
            }
            var fields = [Field("region", region)]
            if let status { fields += [Field("role", status.role.rawValue), Field("state", status.state.rawValue)] }
            let names = events.isEmpty ? "none" : events.map(\.name).joined(separator: ", ")
            try format.forObject.print(fields + [Field("events", events, names)] + more)
        }

        /// Runs a single command, and prints its events and the region's new state.
        func change(_ command: FailoverCommand) async throws {
            try await change { store, _ in try await store.execute(command).events }
        }

        /// Runs a command that changes the acting primary, and prints the result.
        func promote(_ command: FailoverCommand, _ more: JSONFields) async throws {
            let (promotion, missing) = try await argument.withStore { store in
                let promotion = try await store.execute(command, JSONFields(more.all + [("progress", true.json)]))
                    .promotion
                let plan = try? await store.read { (view) throws(HoldfastError) in try view.failoverPlan() }
                return (promotion, promotion.missing(plan))
            }
            let pending = promotion.pending
            let waited = pending.entries > 0 ? ", the oldest for \(durationText(pending.oldestMilliseconds))" : ""
            // The arguments for the suggested `dlq` commands. The new primary's dead letters need an operator's
            // attention, because replay sends nothing to the acting primary.
            let rest = "\(shellQuoted(argument.store)) --region \(promotion.promoted)"
            var fields = [
                Field("failed", promotion.failed, as: "before"),
                Field("promoted", promotion.promoted, as: "acting primary"), Field("epoch", promotion.epoch),
                Field(text: "outstanding for it", counted(pending.entries, "write") + waited),
                Field(json: "deadLetters", pending.dead), Field(json: "missing", JSON.object(missing)),
                Field(json: "events", promotion.events),
            ]
            if let closed = promotion.closedMilliseconds {
                fields.append(Field("closedMs", closed, as: "writers waited", "up to \(durationText(closed))"))
            }
            if pending.dead > 0 {
                fields += [
                    Field(
                        text: "dead letters",
                        "\(counted(pending.dead, "write")) that the new primary refused and does not have"
                    ),
                    Field("next", "holdfast dlq list \(rest)", as: "list them"),
                    Field(text: "queue them again", "holdfast dlq retry \(rest) --all"),
                    Field(text: "or discard them", "holdfast dlq drop \(rest) --all"),
                ]
            }
            if pending.needsResync {
                let resync = "yes: writes for this region are missing; follow \(ResyncAdvice.reference)"
                fields.append(Field(text: "needs resync", resync))
            }
            try format.forObject.print(fields)
        }
    }
}

extension Region {
    static let afterInterruptedChange =
        "The change of the primary may have begun, and can still complete. 'holdfast region status' shows its state."
}
