import ArgumentParser
import HoldfastCore
import HoldfastTextFormats

extension DeadLetterQueue {
    struct List: ParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "list",
            abstract: "List the dead letters, with the reason why each was rejected.",
            discussion: """
                Values are printed only with --values. Works while another process has the store open.

                Example:
                  holdfast dlq list ./store --region eu-west-1 --values utf8
                """
        )

        @OptionGroup var printed: Printed
        @Option(help: "How values are printed.")
        var values = ValueForm.lengthAndHash
        @OptionGroup var format: FormatOption

        func run() throws { try printed.print(values, format.forList) }
    }
}
