import ArgumentParser
import HoldfastCore
import HoldfastPlatform
import HoldfastToolOptions

@main struct HoldfastTool: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "holdfast",
        abstract: "Operate Holdfast's replay queues and region failover.",
        discussion: """
            A store is a directory with one durable queue for each region. This example creates a store, queues a \
            write for an unreachable region, and lists the queues:

              holdfast init store --local us --regions us,eu
              echo '{"origin":"us","sequence":1,"key":"k","value":"v"}' >writes.jsonl
              holdfast append store --region eu --incarnation 0 writes.jsonl
              holdfast queues store

            Subcommands also accept the URL of a holdfast-node in place of a directory, except for those that work on \
            the files: \(RemoteNode.localSubcommands.sorted().joined(separator: ", ")).

            Three rarely needed subcommands are not listed below: digest, simulate and upgrade. Use \
            'holdfast help <subcommand>' to read about them.

            Results go to standard output, and everything else goes to standard error. Exit codes: 0 success, 1 \
            request refused or other error, 64 usage error, 65 damaged store or malformed input, 66 not found, 73 \
            cannot create, 74 I/O error, 75 in use or unreachable (retry later), 77 permission denied, 78 format too \
            new, 130 interrupted by Ctrl-C, 143 terminated by SIGTERM.
            """,
        version: programVersion,
        groupedSubcommands: [
            CommandGroup(name: "Setup and input", subcommands: [Init.self, Append.self, Load.self]),
            CommandGroup(
                name: "Inspection",
                subcommands: [
                    Info.self, Queues.self, Stats.self, Records.self, Get.self, Lost.self, Dump.self, History.self,
                    Snapshot.self,
                    Digest.self, Diff.self,
                ]
            ),
            CommandGroup(name: "Delivery", subcommands: [Replay.self, Ack.self, Drain.self, DeadLetterQueue.self]),
            CommandGroup(name: "Queue editing", subcommands: [Drop.self, Park.self, Move.self]),
            CommandGroup(name: "Failover", subcommands: [Region.self, Replication.self]),
            CommandGroup(
                name: "Maintenance",
                subcommands: [
                    Check.self, Compact.self, Backup.self, Restore.self, Recover.self, Upgrade.self, Doctor.self,
                    ClockChanges.self, Simulate.self, CrashTest.self, Version.self,
                ]
            ),
        ]
    )

    static func main() async {
        System.ignoreSignals()
        System.enableTerminationSignals()
        FileDescriptors.occupyStandard()
        let arguments = Array(CommandLine.arguments.dropFirst())
        do {
            try SubcommandCheck.run(arguments)
            try await PassProgress.showing { try await run(arguments) }
        } catch {
            end(with: error)
        }
    }

    @MainActor private static func run(_ arguments: [String]) async throws {
        var command = try parse(commandLine: arguments)
        if let report = (command as? any Interruptible)?.afterInterruption { await Interruption.report(report) }
        if var command = command as? any AsyncParsableCommand {
            try await command.run()
        } else {
            try command.run()
        }
    }

    private static func parse(commandLine arguments: [String]) throws -> any ParsableCommand {
        do {
            return try checkedCommand(in: arguments)
        } catch  where subcommand == "append" && exitCode(for: error) != .success {
            throw Append.savingInput(after: error, arguments)
        }
    }
}
