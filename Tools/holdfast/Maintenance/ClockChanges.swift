import ArgumentParser
import HoldfastCore
import HoldfastTextFormats

struct ClockChanges: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "clock",
        abstract: "Resolve a difference between the store's time and the machine's clock.",
        discussion: """
            While the machine is running, the store's time follows elapsed time, and ignores changes to the wall \
            clock. After a reboot, the store adopts the wall clock's time, unless that is earlier than its own. The \
            time that it skips in this way does not count towards age limits or timed pauses. 'doctor' shows the \
            difference between the two clocks, and the queues that it affects.

            Example:
              holdfast clock accept ./store
            """,
        subcommands: [Accept.self]
    )

    struct Accept: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "accept",
            abstract: "Set the store's time to this machine's clock, even if that is earlier.",
            discussion: """
                Check the machine's clock first. If the change makes entries exceed their age limit, the next append \
                drops them. In that case the command only prints what would be dropped, unless --yes is given. Timed \
                pauses keep their remaining duration, and entries keep the time at which they were queued.

                Example:
                  date -u && holdfast clock accept ./store
                """
        )

        @OptionGroup var argument: StoreArgument
        @Flag(help: "Apply the change even if the next append then drops entries.")
        var yes = false
        @OptionGroup var binding: PlanOption
        @OptionGroup var format: FormatOption

        func run() async throws {
            let times = try await argument.withStore { store -> (before: Timestamp, now: Timestamp)? in
                let present = try await store.dropEstimates(now: store.now)
                let reading = SystemTime().reading
                let drops = try await store.dropEstimates(accepting: reading, now: reading.wall).filter {
                    region,
                    estimate in
                    estimate.entries > present[region]?.entries ?? 0
                }
                let digest = try await store.planDigest(dropping: drops)
                guard yes || drops.isEmpty else {
                    let fields = [Field(json: "verb", "clock accept"), Field(json: "store", argument.store)]
                    try format.forObject.printPlan("accept this machine's clock", fields, dropping: drops, digest)
                    return nil
                }
                try binding.check(digest)
                return try await store.respond(to: ControlMessage("accept-clock")).read { (members) throws(JSONError) in
                    (try members.required("beforeMs"), try members.required("nowMs"))
                }
            }
            guard let times else { return }
            let moved = times.now.milliseconds(since: times.before)
            let distance = durationText(Int64(clamping: moved.magnitude))
            try format.forObject.print([
                Field("store", argument.store), Field("beforeMs", times.before, as: "time before"),
                Field("nowMs", times.now, as: "time now"),
                Field("movedMs", moved, as: "moved", "\(distance) \(moved < 0 ? "back" : "forward")"),
            ])
        }
    }
}
