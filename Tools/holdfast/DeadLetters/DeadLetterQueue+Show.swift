import ArgumentParser
import Holdfast
import TextFormats

extension DeadLetterQueue {
    struct Show: ParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "show",
            abstract: "Print one dead letter in full.",
            discussion: """
                The value is printed only with --values. Works while another process has the store open.

                Example:
                  holdfast dlq show ./store --region eu-west-1 --position 17 --values utf8
                """
        )

        @OptionGroup var argument: StoreArgument
        @Option(help: "The region that refused the write.", completion: .regions, transform: regionArgument)
        var region: RegionID
        @Option(help: "The position that the write had in the queue.")
        var position: UInt64
        @Option(help: "How the value is printed.")
        var values = ValueForm.lengthAndHash
        @OptionGroup var format: FormatOption

        func run() throws {
            let reader = try argument.openReader()
            guard let letter = try reader.deadLetters(region, .positions([position]), from: position).letters.first
            else {
                var missing = Selection()
                missing.positions = [position]
                return try missing.checkFound([], region, argument.store)
            }
            try format.forObject.print(letter.fields(values))
        }
    }
}
