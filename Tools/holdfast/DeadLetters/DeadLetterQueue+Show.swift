import ArgumentParser
import HoldfastCore
import HoldfastTextFormats

extension DeadLetterQueue {
    struct Show: ParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "show",
            abstract: "Print one dead letter in full.",
            discussion: """
                A script gets the value only with --values. Works while another process has the store open.

                Example:
                  holdfast dlq show ./store --region eu-west-1 --position 17 --values utf8
                """
        )

        @OptionGroup var argument: StoreArgument
        @Option(help: "The region that the dead letter belongs to.", completion: .regions, transform: regionArgument)
        var region: RegionID
        @Option(help: "The position that the write had in the queue.")
        var position: UInt64
        @Option(help: "How the value is printed (default: utf8 in a table on a terminal, otherwise len-hash).")
        var values: ValueForm?
        @OptionGroup var format: FormatOption

        func run() throws {
            let selection = EntrySelection(positions: [position])
            var found: DeadLetter?
            try argument.openReader().eachDeadLetter(region, selection) { letter in
                found = letter
                return false
            }
            guard let found else { return try selection.checkLetters([], region, argument.store) }
            let form = values ?? format.defaultValueForm(forScripts: .lengthAndHash)
            try format.forObject.print(found.json(form), found.cells(form))
        }
    }
}
