import ArgumentParser
import TextFormats

struct Simulate: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "simulate",
        abstract: "Run a scenario of failover commands on a temporary store.",
        discussion: """
            Each line is a JSON command, and gets one line as its answer as soon as it has run. A command can also \
            take several lines, or be part of an array. The first command configures the deployment. Time stands still \
            unless a command has atMs. A refused command is an answer, not a failure. An invalid command changes \
            nothing. The temporary store is created in TMPDIR (default: /tmp), and removed at the end.

            Commands: configure heartbeat tick demoteAndPromote readmit switchover append acknowledge drain pause resume \
            clearResync role state pending history epoch.

            Example:
              holdfast simulate scenario.jsonl

            where scenario.jsonl contains, for example:
              {"do":"configure","local":"us","regions":["us","eu"]}
              {"do":"demoteAndPromote","region":"us","atMs":40}
              {"do":"history"}
            """,
        shouldDisplay: false
    )

    @Argument(help: "The JSON file; default or '-': standard input.", completion: .file())
    var file: String?

    func run() async throws {
        var source = try ObjectReader(file, areCommands: true)
        let output = Output()
        let run = ScenarioRun()
        do {
            while let object = try source.next() {
                // Skip the rest of an object that was too long; its first part was already answered.
                guard !object.isRest else { continue }
                try output.line(try await run.answer(to: object))
                // Flush each answer, because the writer of the input may wait for it.
                try output.flush()
            }
        } catch {
            await run.end()
            throw error
        }
        await run.end()
    }
}
