import ArgumentParser
import HoldfastCore
import HoldfastTextFormats

extension DeadLetterQueue {
    struct Export: ParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "export",
            abstract: "Print dead letters as JSON lines, with keys and values.",
            discussion: """
                The dead letters stay in the store. You can pass the output to 'append', for example to queue the \
                writes in another store. Works while another process has the store open.

                Example:
                  holdfast dlq export ./store --region eu-west-1 > dead.jsonl
                """
        )

        @OptionGroup var printed: Printed
        @Option(help: "How values are printed.")
        var values = ByteForm.base64

        func validate() throws { try values.check("dlq export") }

        func run() throws { try printed.print(values.form, .jsonl) }
    }
}
