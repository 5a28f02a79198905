import ArgumentParser
import HoldfastCore

struct Drop: AsyncParsableCommand, Interruptible {
    static let configuration = CommandConfiguration(
        commandName: "drop",
        abstract: "Delete selected entries anywhere in a queue, so that they are never sent.",
        discussion: """
            The other entries keep their positions. The deleted entries count as dropped, and are recorded in \
            'history' and in 'lost'. Their bytes may remain in the store's files until you run 'compact'. Without \
            --yes, only the plan is printed.

            \(RemovalOptions.limits)

            Examples:
              holdfast drop ./store --region eu-west-1 --key user:7
              holdfast drop ./store --region eu-west-1 --position 17 --yes
            """
    )

    @OptionGroup var options: RemovalOptions

    var afterInterruption: String? { options.afterInterruption }

    func run() async throws { try await options.run(.drop) }
}
