import ArgumentParser
import HoldfastCore

struct Park: AsyncParsableCommand, Interruptible {
    static let configuration = CommandConfiguration(
        commandName: "park",
        abstract: "Turn selected entries anywhere in a queue into dead letters.",
        discussion: """
            The other entries keep their positions. The parked ones are recorded in 'history' and in 'lost', and wait \
            until 'dlq retry' queues them again or 'dlq drop' discards them. Without --yes, only the plan is printed.

            \(RemovalOptions.limits)

            Example:
              holdfast park ./store --region eu-west-1 --key-prefix import: --yes
            """
    )

    @OptionGroup var options: RemovalOptions

    var afterInterruption: String? { options.afterInterruption }

    func run() async throws { try await options.run(.park) }
}
