import Glibc
import HoldfastPlatform

/// Runs the parts of tests that need a process of their own, for example because the test kills it.
@main enum TestWorker {
    static func main() async {
        // This is the only program that the environment can kill at a fault point.
        guard FaultPoint.arm() else {
            print("HOLDFAST_FAULT is 'name:count', with the name of a FaultPoint.")
            exit(64)
        }
        guard CommandLine.arguments.count > 1 else { return usage() }
        do {
            try await run(CommandLine.arguments[1], Array(CommandLine.arguments.dropFirst(2)))
        } catch {
            print("WRONG \(error)")
            exit(1)
        }
    }

    private static func run(_ subcommand: String, _ arguments: [String]) async throws {
        switch subcommand {
        case "appenders": try await runAppenders(arguments)
        case "workload": try await PowerWorkload.run(arguments)
        case "ledger": try await runLedger(arguments)
        case "hold": holdReaders(arguments)
        case "look": inspectStores(arguments)
        case "open": try await openStores(arguments)
        case "fork": try await forkAndDie(arguments)
        case "many": try await openManyStores(arguments)
        case "reads": try await measureReads(arguments)
        case "replay": try await replayStores(arguments)
        case "structure": try await Structure.run(arguments)
        case "calls": try await FaultTask.runCalls(arguments)
        case "ledgerCalls": try await FaultTask.runCalls(arguments, isLedger: true)
        case "fileSize": try await FaultTask.runFileSize(arguments)
        case "full": try await FullTask.run(arguments)
        case "journal": try await FullJournalTask.run(arguments)
        case "receive": try await LedgerReceiver.run(arguments)
        case "region": try await RegionTask.run(arguments)
        case "apply": try await ReplicaTask.apply(arguments)
        case "install": try await ReplicaTask.install(arguments)
        case "plug": try await ServedPlug.run(arguments)
        case "leases": try await LeaseTask.run(arguments)
        default: try await KillTask.run([subcommand] + arguments)
        }
    }
}

/// Lists the subcommands, and exits.
func usage() {
    print(
        """
        usage: TestWorker SUBCOMMAND ARGUMENT...

        Workloads on stores:
          appenders STORE RECORD APPENDERS APPENDS
          workload STORE RECORD SEED STEPS [COPY]
          ledger LEDGER RECORD SEED STEPS
          hold STORE READERS
          look|open|replay STORE...
          fork STORE
          many DIRECTORY COUNT HEAP_MIB
          reads DIRECTORY ROUNDS
          structure make long|short STORE
          structure sweep STORE SCRATCH
        Workloads for a failing or full disk:
          calls|ledgerCalls DIRECTORY write|sync|durable|other ERRNO notDone|done|half once|lasts \
        SEED OPERATIONS FIRST STEP
          fileSize DIRECTORY SEED OPERATIONS FIRST STEP WORKLOADS
          full STORE SEED ACKNOWLEDGEMENTS none|FILLER
          journal STORE FILLER
        Workloads for HOLDFAST_FAULT=name:count:
          work STORE JOURNAL SEED LIFE OPERATIONS empty|leave|control
          compact|train STORE
          copy|backup|restore|load|recover STORE NEW
          serve STORE all|none|open
        Receivers, regions and replicas:
          receive [--lines] LEDGER
          region STORE DATABASE OTHER_DATABASE STEP REQUEST...
          leases DIRECTORY controller|cost
          leases DIRECTORY REGION WRITES_PER_SECOND
          apply DIRECTORY LOG_SEED COMMANDS BATCH_SEED
          install DIRECTORY SNAPSHOT
          plug DIRECTORY
        """
    )
    exit(64)
}
