import ArgumentParser
import HoldfastCore
import HoldfastTextFormats

struct Get: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "get",
        abstract: "Print one entry with its value, or report what happened to it.",
        discussion: """
            Select the entry by its position, or by the identity of its write. If it is not queued, the exit code is \
            66, and the message says whether it was delivered, became a dead letter, or left the queue in another way. \
            With --format json, the error's 'fate' field has this information. Works while another process has the \
            store open.

            Examples:
              holdfast get ./store --region eu-west-1 --position 17 --values utf8
              holdfast get ./store --region eu-west-1 --origin us --sequence 4711
            """
    )

    @OptionGroup var argument: StorePath
    @Option(help: "The region whose queue has the entry.", completion: .regions, transform: regionArgument)
    var region: RegionID
    @Option(help: "The entry's position.")
    var position: UInt64?
    @Option(help: "The origin of the write.", completion: .regions, transform: regionArgument)
    var origin: RegionID?
    @Option(
        help: ArgumentHelp("The write's incarnation; required if several have this sequence number.", valueName: "n")
    )
    var incarnation: UInt64?
    @Option(help: ArgumentHelp("The write's sequence number.", valueName: "n"))
    var sequence: UInt64?
    @Option(help: "How the value is printed (default: utf8 in a table on a terminal, otherwise base64).")
    var values: ByteForm?
    @OptionGroup var format: FormatOption

    func validate() throws {
        try values?.check("get")
        guard position != 0 else { throw ValidationError("Positions start at 1.") }
        let isValid =
            position == nil ? origin != nil && sequence != nil : origin == nil && sequence == nil && incarnation == nil
        guard isValid else { throw ValidationError("Give either --position, or --origin and --sequence.") }
    }

    func run() throws {
        let search = EntrySearch(reader: try argument.openReader(), store: argument.store, region: region)
        let entry: QueueEntry
        if let origin, let sequence {
            entry = try search.entry(origin: origin, incarnation: incarnation, sequence: sequence)
        } else {
            entry = try search.entry(at: position ?? 0)
        }
        let form = values?.form ?? format.defaultValueForm(forScripts: .base64)
        try format.forObject.print(entry.json(region, form), entry.cells(region, form))
    }
}
