import ArgumentParser
import HoldfastCore
import HoldfastTextFormats

struct Ack: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "ack",
        abstract: "Acknowledge a region's entries up to a position, and remove them from its queue.",
        discussion: """
            The change is durable when the command ends. Acknowledging a position again changes nothing.

            After a store was restored or rolled back, a position can hold another write than the one that you \
            read. With --identity, the command then changes nothing.

            Example:
              holdfast ack ./store --region eu-west-1 --through 256
            """
    )

    @OptionGroup var argument: StoreArgument
    @Option(help: "The region that has received the entries.", completion: .regions, transform: regionArgument)
    var region: RegionID
    @Option(help: "The last position that the region has received.")
    var through: UInt64
    @Option(
        help: ArgumentHelp("The write that was read at that position.", valueName: "origin/incarnation/sequence"),
        transform: { text in
            guard let identity = WriteIdentity(text: text) else { throw ValidationError("Write it like us/1/256.") }
            return identity
        }
    )
    var identity: WriteIdentity?
    @OptionGroup var epoch: EpochOption
    @OptionGroup var format: FormatOption

    func run() async throws {
        let receipt = try await argument.withStore { store in
            let command = FailoverCommand.acknowledge(region, through: through, batch: nil, ifEpoch: epoch.ifEpoch)
            return try await store.execute(command, ["identity": identity?.text]).acknowledged
        }
        let gone = Field("goneBefore", receipt.goneBefore, as: "already dropped or lost")
        try format.forObject.print([
            Field("region", region), Field(json: "through", through), Field("acknowledged", receipt.acknowledged),
            gone.only(if: receipt.goneBefore > 0), Field("remaining", receipt.remaining),
        ])
    }
}
