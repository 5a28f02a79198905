import ArgumentParser
import FoundationEssentials
import HoldfastCore
import HoldfastPlatform
import HoldfastProcess
import HoldfastTextFormats

extension Region {
    struct Follow: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "follow",
            abstract: "Watch the acting primary, and optionally run a command whenever it changes.",
            discussion: """
                Prints the acting primary and its epoch at the start and after each change. The --exec command runs \
                each time, with HOLDFAST_PRIMARY and HOLDFAST_EPOCH in its environment. If it fails or takes more than \
                a minute, it is retried after a second, always with the latest primary. Processes that it starts in \
                the background keep running.

                'region follow' only reads the store, and keeps running while the store's service restarts. If the \
                service stops, or a replica loses contact with its log, a warning on standard error says that the last \
                reported primary may be stale.

                Example:
                  holdfast region follow ./store \\
                    --exec 'ln -sf $HOLDFAST_PRIMARY.conf primary.conf && nginx -s reload'
                """
        )

        @OptionGroup var path: StorePath
        @Option(
            help: ArgumentHelp(
                "A shell command to run at the start and after each change of primary.",
                valueName: "command"
            )
        )
        var exec: String?
        @Option(help: "Exit after reporting this many primaries, including the initial one.")
        var limit: Int?
        @OptionGroup var format: FormatOption

        func validate() throws { try checkLimit(limit) }

        func run() async throws {
            var (lead, followed, left) = (try Self.lead(in: path.openReader()), Lead?.none, limit ?? .max)
            var service = ServiceState(isExpected: StoreLocation(path.given).isReplica || RemoteNode.isURL(path.given))
            while true {
                if lead != followed, await runHook(lead) {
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
            case .json, .jsonl: [lead.jsonFields.json.line]
            }
        }

        /// Reads the primary and its epoch from the store's files.
        private static func lead(in reader: StoreReader) throws -> Lead {
            Lead(try FailoverMachine(restoring: try reader.state().machine))
        }

        /// Returns the current primary, long-polling the service for a change if `waits` is true.
        ///
        /// Without a service, this polls the store's files instead, and returns `lead` if they cannot be read. If
        /// `waits` is false, the `--exec` command has just failed, so this first sleeps for the retry delay.
        private func next(after lead: Lead, waits: Bool, _ service: inout ServiceState) -> Lead {
            if !waits { System.sleep(milliseconds: 1000) }
            var reason = "No service has the store open."
            do throws(HoldfastError) {
                if let client = try StoreLocation(path.given).connect(within: Self.responseTimeoutMilliseconds) {
                    // A replica serves a 'lead' request from its local state, even if it is cut off from the log. Send
                    // a read barrier ('look') first, which fails in that case.
                    if client.isReplica {
                        _ = try client.execute(ControlMessage("look"), within: Self.responseTimeoutMilliseconds)
                    }
                    service.noteResponse()
                    let request = ControlMessage(
                        "lead",
                        ["after": lead.epoch, "waitMs": waits ? Self.responseTimeoutMilliseconds : 0]
                    )
                    return try client.execute(request, within: 2 * Self.responseTimeoutMilliseconds).read(Lead.init)
                }
            } catch {
                let hasEnded = error.code == .closed || error.code == .outcomeUnknown
                reason = hasEnded ? "The service has stopped or is not responding." : error.message
            }
            service.reportUnreachable(reason, lead)
            if waits { System.sleep(milliseconds: 250) }
            return (try? Self.lead(in: StoreLocation(path.given).openReader())) ?? lead
        }

        private static let responseTimeoutMilliseconds: Int64 = 5000

        /// Runs the `--exec` command, if there is one; returns false if it fails or times out.
        private func runHook(_ lead: Lead) async -> Bool {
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
                "holdfast: The command failed for '\(lead.region)' in epoch \(lead.epoch), and will be retried: "
                    + "\(printable(reason))"
            )
            return false
        }
    }
}

/// Reports on standard error when the service that `region follow` polls becomes unavailable, and when it returns.
private struct ServiceState {
    /// Whether a missing service deserves a warning: true for a replica or a URL, or once a service has responded.
    var isExpected: Bool
    private var isStale = false

    init(isExpected: Bool) { self.isExpected = isExpected }

    mutating func noteResponse() {
        if isStale { report("The service is responding again, and the reported primary is current.", isStale: false) }
        isExpected = true
    }

    mutating func reportUnreachable(_ reason: String, _ lead: Lead) {
        guard isExpected, !isStale else { return }
        let last = "'\(lead.region)' in epoch \(lead.epoch)"
        report("\(reason) The last known primary, \(last), may be stale until the service is back.", isStale: true)
    }

    private mutating func report(_ text: String, isStale: Bool) {
        self.isStale = isStale
        let object = JSON.object([("stale", isStale.json), ("message", text.json)])
        errorOutput(HoldfastTool.takesText ? "holdfast: \(printable(text))" : object.line)
    }
}
