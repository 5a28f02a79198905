import ArgumentParser
import Holdfast

struct Ack: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "ack",
        abstract: "Acknowledge a region's entries up to a position, and remove them from its queue.",
        discussion: """
            The change is durable when the command ends. Acknowledging a position again changes nothing.

            Example:
              holdfast ack ./store --region eu-west-1 --through 256
            """
    )

    @OptionGroup var argument: StoreArgument
    @Option(help: "The region that has received the entries.", completion: .regions, transform: regionArgument)
    var region: RegionID
    @Option(help: "The last position that the region has received.")
    var through: UInt64
    @OptionGroup var epoch: EpochOption
    @OptionGroup var format: FormatOption

    func run() async throws {
        let receipt = try await argument.withStore { store in
            try await store.execute(.acknowledge(region, through: through, batch: nil, ifEpoch: epoch.ifEpoch))
                .acknowledged
        }
        let gone = Field("goneBefore", receipt.goneBefore, as: "already dropped or lost")
        try format.forObject.print([
            Field("region", region), Field(json: "through", through), Field("acknowledged", receipt.acknowledged),
            gone.only(if: receipt.goneBefore > 0), Field("remaining", receipt.remaining),
        ])
    }
}
