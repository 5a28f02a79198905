import ArgumentParser
import HoldfastCore
import HoldfastTextFormats

struct Snapshot: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "snapshot",
        abstract: "Print the controller's complete state as one JSON object.",
        discussion: """
            The state is that of the last commit. Works while another process has the store open. The output is \
            always JSON.

            Example:
              holdfast snapshot ./store
            """
    )

    @OptionGroup var argument: StorePath
    /// `--format` is accepted for consistency with the other subcommands, but selects only the format of errors.
    @Option(help: .hidden)
    var format: Format?

    func run() throws {
        let state = try argument.openReader().state()
        let machine = state.machine
        let regions = state.regions.map { JSON.object(machine.fields($0.status, $0.queue, now: state.now).members) }
        try Format.json.print([
            Field(json: "uuid", state.superblock.store.description), Field(json: "epoch", machine.epoch),
            Field(json: "timeMs", machine.time), Field(json: "lastTickMs", machine.lastTick),
            Field(json: "actingPrimary", machine.actingPrimary),
            Field(json: "configuration", machine.configuration.json),
            Field(json: "regions", regions), Field(json: "appliedIndex", JSON.null),
        ])
    }
}
