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
                while its service restarts. Standard error says when the service has stopped or a replica has lost its log, \
                since the last lead can then be outdated. Processes that the command starts in the background keep running.

                Example:
                  holdfast region follow ./store \\
                    --exec 'ln -sf $HOLDFAST_PRIMARY.conf primary.conf && nginx -s reload'
                """
        )

        @OptionGroup var path: StorePath
        @Option(help: ArgumentHelp("A shell command to run for each lead.", valueName: "command"))
        var exec: String?
        @Option(help: "End after this number of leads.")
        var limit: Int?
        @Option(help: .hidden)
        var count: Int?
        @OptionGroup var format: FormatOption

        func validate() throws {
            try checkLimit(limit)
            try checkLimit(count, "--count")
        }

        func run() async throws {
            var (lead, followed, left) = (try Self.lead(in: path.openReader()), Lead?.none, limit ?? count ?? .max)
            var service = ServiceState(isExpected: StoreLocation(path.given).isReplica || RemoteNode.isURL(path.given))
            while true {
                if lead != followed, await follow(lead) {
                    try Output().print(lines(lead, isFirst: followed == nil))
                    (followed, left) = (lead, left - 1)
                    if left == 0 { return }
                }
                lead = next(after: lead, waits: lead == followed, &service)
            }
        }

        private func lines(_ lead: Lead, isFirst: Bool) -> [String] {
            let fields = [Field("region", lead.region), Field("epoch", lead.epoch)]
            return switch format.format ?? .table {
            case .table: ["\(lead.region) leads in epoch \(lead.epoch)"]
            case .csv: (isFirst ? [CSV.header(fields)] : []) + [CSV.line(fields)]
            case .json, .jsonl: [lead.members.json.line]
            }
        }

        /// The lead in the store's files.
        private static func lead(in reader: StoreReader) throws -> Lead {
            Lead(try FailoverMachine(restoring: try reader.state().machine))
        }

        /// The lead after a change or after some time; the same one while the store cannot be read.
        private func next(after lead: Lead, waits: Bool, _ service: inout ServiceState) -> Lead {
            if !waits { System.sleep(milliseconds: 1000) }
            var reason = "No service has the store open."
            do throws(HoldfastError) {
                if let client = try StoreLocation(path.given).connect(within: Self.answerMilliseconds) {
                    // A replica answers 'lead' from its own state, even if it is cut off from the log.
                    if client.isReplica { _ = try client.ask(ControlMessage("look"), within: Self.answerMilliseconds) }
                    service.answers()
                    let request = ControlMessage(
                        "lead",
                        ["after": lead.epoch, "waitMs": waits ? Self.answerMilliseconds : 0]
                    )
                    return try client.ask(request, within: 2 * Self.answerMilliseconds).read(Lead.init)
                }
            } catch {
                let hasEnded = error.code == .closed || error.code == .outcomeUnknown
                reason = hasEnded ? "The service has stopped, or does not answer." : error.message
            }
            service.isAway(reason, lead)
            if waits { System.sleep(milliseconds: 250) }
            return (try? Self.lead(in: StoreLocation(path.given).openReader())) ?? lead
        }

        private static let answerMilliseconds: Int64 = 5000

        /// Runs the command; false if it has failed.
        private func follow(_ lead: Lead) async -> Bool {
            guard let exec else { return true }
            let added = ["HOLDFAST_PRIMARY": lead.region.rawValue, "HOLDFAST_EPOCH": "\(lead.epoch)"]
            var command = ShellCommand(
                exec,
                environment: ProcessInfo.processInfo.environment.merging(added) { $1 },
                input: []
            )
            command.showsBackgroundErrors = true
            let running = Task { [command] in try await command.run() }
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
            errorOutput(
                "holdfast: The command has failed for '\(lead.region)' in epoch \(lead.epoch), and runs again: \(printable(reason))"
            )
            return false
        }
    }
}

/// Reports on standard error when the service that `region follow` asks goes away, and when it is back.
private struct ServiceState {
    /// Whether there should be a service; a standalone store can also be used without one.
    var isExpected: Bool
    private var isStale = false

    init(isExpected: Bool) { self.isExpected = isExpected }

    mutating func answers() {
        if isStale { report("The service answers again, and the lead is current.", isStale: false) }
        isExpected = true
    }

    mutating func isAway(_ reason: String, _ lead: Lead) {
        guard isExpected, !isStale else { return }
        let last = "'\(lead.region)' in epoch \(lead.epoch)"
        report("\(reason) The last lead, \(last), may be stale until the service is back.", isStale: true)
    }

    private mutating func report(_ text: String, isStale: Bool) {
        self.isStale = isStale
        let object = JSON.object([("stale", isStale.json), ("message", text.json)])
        errorOutput(HoldfastTool.takesText ? "holdfast: \(printable(text))" : object.line)
    }
}
