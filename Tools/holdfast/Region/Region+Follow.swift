import ArgumentParser
import FoundationEssentials
import Holdfast
import Platform
import TextFormats

extension Region {
    struct Follow: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "follow",
            abstract: "Print the acting primary now and after each change, and let a command follow it.",
            discussion: """
                The command has HOLDFAST_PRIMARY and HOLDFAST_EPOCH in its environment. If it fails, or takes more than a \
                minute, it runs again after a second, always for the newest lead. This only reads the store, and goes on \
                while its service restarts.

                Example:
                  holdfast region follow ./store --exec 'ln -sf $HOLDFAST_PRIMARY.conf primary.conf && nginx -s reload'
                """
        )

        @OptionGroup var path: StorePath
        @Option(help: ArgumentHelp("A shell command to run for each lead.", valueName: "command"))
        var exec: String?
        @Option(help: "End after this number of leads.")
        var count: Int?
        @OptionGroup var format: FormatOption

        func validate() throws {
            if let count, count < 1 { throw ValidationError("--count must be at least 1.") }
        }

        func run() async throws {
            var (lead, followed, left) = (try read(), Lead?.none, count ?? .max)
            while true {
                if lead != followed, await follow(lead) {
                    let isJSON = format.format == .json || format.format == .jsonl
                    let line = isJSON ? lead.members.json.line : "\(lead.region) leads in epoch \(lead.epoch)"
                    try Output().print([line])
                    (followed, left) = (lead, left - 1)
                    if left == 0 { return }
                }
                lead = next(after: lead, waits: lead == followed)
            }
        }

        /// The lead in the store's files.
        private func read() throws -> Lead {
            Lead(try FailoverMachine(restoring: try StoreReader.open(path.store).state().machine))
        }

        /// The lead after a change or after some time; the same one while the store cannot be read.
        private func next(after lead: Lead, waits: Bool) -> Lead {
            if !waits { System.sleep(milliseconds: 1000) }
            let request = ControlMessage("lead", ["after": lead.epoch, "waitMs": waits ? 30_000 : 0])
            let client = try? ControlClient(in: StoreLocation(path.given).socket, within: 1000) {
                () throws(HoldfastError) in
                try StoreReader.open(path.store).superblock().store
            }
            if let next = try? client?.ask(request, within: 40_000).read(Lead.init) { return next }
            if waits { System.sleep(milliseconds: 250) }
            return (try? read()) ?? lead
        }

        /// Runs the command; false if it has failed.
        private func follow(_ lead: Lead) async -> Bool {
            guard let exec else { return true }
            let added = ["HOLDFAST_PRIMARY": lead.region.rawValue, "HOLDFAST_EPOCH": "\(lead.epoch)"]
            let command = ShellCommand(
                exec,
                environment: ProcessInfo.processInfo.environment.merging(added) { $1 },
                input: []
            )
            let running = Task { try await command.run() }
            let limit = Task {
                try await Task.sleep(for: .seconds(60))
                running.cancel()
            }
            defer { limit.cancel() }
            let reason: String
            do {
                let outcome = try await running.value
                if outcome.ending == .exited(0) { return true }
                reason =
                    outcome.lastLine.isEmpty ? "\(outcome.ending)" : String(decoding: outcome.lastLine, as: UTF8.self)
            } catch {
                reason = "\(error)"
            }
            talk(
                "holdfast: The command has failed for '\(lead.region)' in epoch \(lead.epoch), and runs again: \(printable(reason))"
            )
            return false
        }
    }
}
