import ArgumentParser
import Holdfast
import TextFormats

extension DeadLetterQueue {
    struct Export: ParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "export",
            abstract: "Print dead letters as JSON lines, with keys and values.",
            discussion: """
                The dead letters are kept. 'append' accepts the lines, for example for another store. Works while \
                another process has the store open.

                Example:
                  holdfast dlq export ./store --region eu-west-1 > dead.jsonl
                """
        )

        @OptionGroup var printed: Printed
        @Option(help: "How values are printed: hex, base64 or utf8.")
        var values = ValueForm.base64

        func validate() throws {
            try values.checkCarriesBytes("dlq export")
            try printed.check()
        }

        func run() throws { try printed.print(values, .jsonl) }
    }
}
