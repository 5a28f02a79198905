import ArgumentParser
import CrashOracle
import Glibc
import HoldfastCore
import HoldfastPlatform
import HoldfastTextFormats
import HoldfastToolOptions

struct CrashTest: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "crashtest",
        abstract: "Test the store on this disk: kill a writing process repeatedly, and verify the store each time.",
        discussion: """
            DIR must be empty, not exist yet, or be the root of a new file system. A worker process creates a store \
            with three regions in it and runs a random workload: single and batched appends, acknowledged batches, \
            drains, limits that drop or reject writes, dead letters, failovers, and adding and removing regions. The \
            worker is killed with SIGKILL at a random moment. The store then gets a full check, and is compared with \
            the results that the worker had received.

            No acknowledged write may be missing. No write may be changed, invented, out of order or duplicated, \
            except those that were in flight. All counters must be correct. The epoch, roles, limits, pauses and \
            history must match what the completed calls returned, and each interrupted call must be applied completely \
            or not at all. The next worker continues with the same store, and a new store is created every 25 rounds.

            The test ends after --seconds or --rounds, or on Ctrl-C. Exit code 0 means that there was no violation; \
            the stores are removed unless --keep is given. Exit code 65 means that there were violations; they are \
            printed, and the store is kept. Exit code 74 means that the disk is full, so there is no result.

            This does not test a power failure, because the kernel still writes back its page cache after SIGKILL.

            Examples:
              holdfast crashtest /var/lib/holdfast-test --seconds 600
              holdfast crashtest ./crashtest --rounds 200 --seed 7 --keep
            """
    )

    @Argument(help: ArgumentHelp("A directory on the disk to test.", valueName: "dir"), completion: .directory)
    var directory: String
    @Option(help: "How long to run, such as 600 or 10min (default: 60, unless --rounds is given).")
    var seconds: NumberOrDuration<1000>?
    @Option(help: "The number of processes to start and kill.")
    var rounds: UInt32?
    @Option(help: "The seed for the workload and the timing of the kills (default: random).")
    var seed: UInt64?
    @Flag(help: "Keep the stores after the test.")
    var keep = false
    @OptionGroup var format: FormatOption
    /// The number of rounds before this worker process; set only when `crashtest` starts itself as a worker.
    @Option(help: .hidden) var workerLife: UInt64?
    @Flag(help: .hidden) var workerEmpties = false

    func validate() throws {
        guard rounds != 0, seconds?.milliseconds ?? 1 > 0 else {
            throw ValidationError("--rounds and --seconds must be at least 1.")
        }
    }

    func run() async throws {
        PassProgress.hide()
        if let workerLife {
            let place = CrashRun.Place(directory)
            return try await CrashWorkload(
                store: place.store,
                journal: place.journal,
                seed: seed ?? 0,
                life: workerLife,
                operations: workerEmpties ? 0 : 400,
                empties: workerEmpties
            ).run()
        }
        let isNew = try makeDirectory()
        let interruption = await Interruption()
        let end = CrashRun.End(
            rounds: rounds.map { UInt64($0) },
            milliseconds: seconds?.milliseconds ?? (rounds == nil ? 60_000 : nil)
        )
        let chosen = seed ?? UInt64.random(in: 0...UInt64(UInt32.max))
        var run = CrashRun(directory, seed: chosen, end)
        do {
            try run.run { interruption.signal != nil }
        } catch {
            guard let reason = CrashRun.diskFullMessage(error) else { throw error }
            // A store whose test was cut short by a full disk is useless, and takes up space.
            if !keep { remove(run, isNew) }
            throw Failure(
                .ioFailed,
                code: "full",
                "The disk is full, so the test has no result: \(reason). Free "
                    + "\(CrashRun.mebibytesMissing(in: directory)) MiB on it, or test on another disk."
            )
        }
        if run.violations.isEmpty, !keep { remove(run, isNew) }
        try report(run, chosen)
        guard let signal = interruption.signal else { return }
        throw Interrupted(by: signal, "the result covers only \(counted(run.rounds, "round")). Run the test again.")
    }

    /// Creates the directory if necessary; returns whether it did.
    private func makeDirectory() throws -> Bool {
        try checkNewDirectory(directory)
        guard FileSystem.exists(directory) else {
            try FileSystem.makeDirectory(directory)
            return true
        }
        let names = try FileSystem.occupants(of: directory)
        guard !names.isEmpty else { return false }
        guard names.allSatisfy({ CrashRun.Place("\(directory)/\($0)").isMade }) else {
            throw Failure(
                .alreadyExists,
                "'\(directory)' is not empty. Give an empty directory, or a path that does not exist, so that none of "
                    + "your files are touched."
            )
        }
        throw Failure(
            .alreadyExists,
            "'\(directory)' has the stores of another crashtest, which was killed, was run with --keep, found "
                + "violations, or is still running. If you do not need them, remove them and try again.",
            next: "rm -r " + names.map { shellQuoted("\(directory)/\($0)") }.joined(separator: " ")
        )
    }

    /// Removes the test's stores, and also their parent directory if `isNew` says that the test created it.
    private func remove(_ run: CrashRun, _ isNew: Bool) {
        for place in run.made {
            do throws(SystemError) {
                try FileSystem.removeTree(place.directory)
            } catch {
                errorOutput("holdfast: '\(place.directory)' could not be removed: \(error.description)")
            }
        }
        // This fails, as intended, if the directory has other files.
        if isNew { try? FileSystem.removeDirectory(directory) }
    }

    private func report(_ run: CrashRun, _ seed: UInt64) throws {
        let isGood = run.violations.isEmpty
        let format = format.forObject
        if !isGood, format == .table {
            try Output().print(run.violations.map { Style().red("violation: ") + printable("\($0)") })
        }
        let tally = run.tally
        let again = "holdfast crashtest \(Advice.siblingPath(directory, "-again")) --seed \(seed)"
        try format.print([
            Field("rounds", run.rounds), Field("kills", run.kills),
            Field("killsBeforeWork", run.killsBeforeWork, as: "  before the store was open"),
            Field("stores", run.stores), Field("acknowledged", tally.acknowledged, as: "writes acknowledged"),
            Field("received", tally.received, as: "  received"),
            Field("redelivered", tally.redelivered, as: "  received again"),
            Field("drained", tally.drained, as: "  drained"),
            Field("dropped", tally.dropped, as: "  dropped or discarded"),
            Field("dead", tally.dead, as: "  dead letters left"),
            Field("retried", tally.retried, as: "  dead letters retried"),
            Field("milliseconds", run.milliseconds, as: "time", durationText(run.milliseconds)), Field("seed", seed),
            Field("violations", run.violations.map(\.json), isGood ? "none" : "\(run.violations.count)"),
            Field("kept", directory, isGood ? directory : run.place?.directory ?? directory).only(if: !isGood || keep),
            Field(text: "repeat", "\(again) --rounds \(max(1, run.rounds)) --keep").inTable(if: !isGood),
        ])
        guard isGood else {
            errorOutput(
                "holdfast: The store violated its guarantees: \(counted(UInt64(run.violations.count), "violation")). "
                    + "Please report the violations, and keep \(directory)."
            )
            throw ExitStatus.damaged.exitCode
        }
    }
}

extension ConservationViolation {
    fileprivate var json: JSON {
        .object(
            [("kind", kind.rawValue.json)] + (region.map { [("region", $0.json)] } ?? []) + (positions?.members ?? [])
                + [("detail", detail.json)]
        )
    }
}
