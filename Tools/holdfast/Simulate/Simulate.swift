import ArgumentParser
import HoldfastCore
import HoldfastTextFormats

struct Simulate: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "simulate",
        abstract: "Run a scenario of failover commands on a temporary store.",
        discussion: """
            The input is a sequence of JSON commands, usually one per line; a command may also span several lines or \
            be an element of an array. Each command prints a one-line response as soon as it has run. The first \
            command must configure the deployment.

            The simulated clock advances only when a command has an atMs field. A refused command produces an error \
            response, and the run continues. An invalid command is skipped too, but makes the exit code 65. The \
            temporary store is created in TMPDIR (default: /tmp), and removed at the end.

            Commands: configure heartbeat tick demoteAndPromote readmit switchover append acknowledge drain pause \
            resume clearResync role state pending history epoch.

            Example:
              holdfast simulate scenario.jsonl

            where scenario.jsonl contains, for example:
              {"do":"configure","local":"us","regions":["us","eu"]}
              {"do":"demoteAndPromote","region":"us","atMs":40}
              {"do":"history"}
            """,
        shouldDisplay: false
    )

    @Argument(help: "The scenario file. Omit it or use '-' for standard input.", completion: .file())
    var file: String?

    func run() async throws {
        var source = try ObjectReader(file, areCommands: true)
        let output = Output()
        let run = ScenarioRun()
        do {
            while let object = try source.next() {
                // Skip the rest of an oversized object; its first part has already produced a response.
                guard !object.isRest else { continue }
                try output.line(try await run.respond(to: object))
                // Flush each response, because the process that writes the input may be waiting for it.
                try output.flush()
            }
        } catch {
            await run.end()
            throw error
        }
        await run.end()
        guard let (count, place, reason) = run.invalid else { return }
        throw Failure(
            .damaged,
            code: "malformedLine",
            "\(counted(count, "command was", "commands were")) invalid and skipped. \(place.name): \(reason)"
        )
    }
}
