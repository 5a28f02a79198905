import Dispatch
import Foundation
import Glibc
import Synchronization

/// Measures Holdfast beside other stores; see ``Options/usage``.
@main
struct HoldfastBench {
    static func main() async {
        let options: Options
        let (works, jobs): ([Work], [MainJob])
        do throws(BenchError) {
            options = try Options(CommandLine.arguments.dropFirst())
            (works, jobs) = try (options.works(), options.jobs())
        } catch {
            say(error: "\(error)\n\n\(Options.usage)")
            exit(64)
        }
        if options.wantsHelp {
            print(Options.usage)
            return
        }
        if options.wantsList {
            for work in works { print("\(work.name): \(work.title)") }
            for job in jobs { print(job.name) }
            return
        }
        do {
            if let served = options.served {
                try await Serving.run(served)
            } else if let service = options.service {
                try await ServiceRate.run(service, rounds: options.roundsWanted, seed: options.seed)
            } else if let counts = options.counts {
                try await count(options, works, counts)
            } else {
                try await measure(options, works, jobs)
            }
        } catch {
            // If a signal ends the program, the stores are being removed. Do not report the errors that this causes.
            while isEnding.withLock({ $0 }) { try? await Task.sleep(for: .seconds(1)) }
            say(error: "\(error)")
            exit(1)
        }
    }

    /// Counts the resources of the work, and compares them with the accepted counts.
    private static func count(_ options: Options, _ works: [Work], _ path: String) async throws {
        let directory = try makeDirectory(options.directory)
        defer { try? FileManager.default.removeItem(atPath: directory) }
        var gate = try options.accepts ? CountGate() : CountGate(path)
        let runner = Runner(
            directory: directory,
            rounds: options.roundsWanted,
            seed: options.seed,
            peers: ["holdfast", "lmdb-blocks"],
            settles: false,
            tell: { _ in }
        )
        for work in works {
            for result in try await runner.run(work) { print(try gate.add(result)) }
        }
        if options.accepts {
            try gate.write(path)
            print("\nAccepted: '\(path)' has these counts.")
            return
        }
        // Some counts depend on how threads meet, and that depends on the load of the machine. So work with higher
        // counts is counted again: only a change of the code makes them higher each time.
        for _ in 0..<2 {
            let above = Set(gate.regressions.map(\.work))
            for work in works where above.contains(work.name) {
                for result in try await runner.run(work) { print(try gate.add(result)) }
            }
        }
        guard gate.regressions.isEmpty else {
            for regression in gate.regressions { say(error: regression.text) }
            throw BenchError("Some counts are above those in '\(path)'. Correct the code, or run Tools/counts --accept")
        }
        print("\nNo count is higher than accepted.")
    }

    /// Whether a signal has asked the program to end.
    private static let isEnding = Mutex(false)

    /// Runs off the main actor, where Holdfast's times would include two context switches that the peers' do not.
    @concurrent private static func measure(_ options: Options, _ works: [Work], _ jobs: [MainJob]) async throws {
        let directory: String
        let lines: Lines?
        do throws(BenchError) {
            directory = try makeDirectory(options.directory)
            lines = try options.json.map { (path) throws(BenchError) in try Lines(path) }
        } catch {
            say(error: "\(error)")
            exit(73)
        }
        defer { try? FileManager.default.removeItem(atPath: directory) }
        let signals = removeWhenEnded(directory)
        defer { for signal in signals { signal.cancel() } }

        let machine = Machine(options, directory: directory)
        print(machine.text)
        if Mount(of: directory).isMemory {
            print("These stores are in memory: a sync costs nothing, and no figure says anything about a disk.")
        }
        if options.roundsWanted < 5 {
            print("Only \(options.roundsWanted) rounds each: a first look, not a measurement. Use --full for 5.")
        }
        // Print this at once, even if the output is not a terminal.
        fflush(nil)
        if options.isMainJob { return try await MainJobRunner(options: options, directory: directory).run(jobs) }
        try lines?.add(machine)
        let isTerminal = isatty(STDERR_FILENO) == 1
        var runner = Runner(
            directory: directory,
            rounds: options.roundsWanted,
            seed: options.seed,
            peers: options.peers,
            settles: options.isFull,
            tell: { _ in }
        )
        var results: [WorkResult] = []
        for (index, work) in works.enumerated() {
            let progress = "\(index + 1) of \(works.count)"
            runner.tell = { if isTerminal { say(error: "\u{1B}[2K\(progress): \($0)\r", terminator: "") } }
            let found = try await runner.run(work)
            if isTerminal { say(error: "\u{1B}[2K", terminator: "") }
            for result in found {
                print(Table.text(result, progress))
                try lines?.add(result)
            }
            fflush(nil)
            results += found
        }
        print(Table.summary(results))
    }

    /// Creates the directory of this run, below the requested one or below the first default that is on a disk.
    private static func makeDirectory(_ wanted: String?) throws(BenchError) -> String {
        let parent: String
        if let wanted {
            parent = wanted
        } else {
            let places = [ProcessInfo.processInfo.environment["TMPDIR"] ?? "/tmp", "/var/tmp"]
            guard let place = places.first(where: { !Mount(of: $0).isMemory }) else {
                throw BenchError("\(places.joined(separator: " and ")) are in memory: name a --directory on a disk")
            }
            parent = place
        }
        let path = "\(parent)/bench-\(String(UInt64.random(in: 0...(.max)), radix: 36))"
        do {
            try FileManager.default.createDirectory(atPath: path, withIntermediateDirectories: false)
        } catch {
            throw BenchError("cannot make a directory in '\(parent)': is it there, and may you write in it?")
        }
        return path
    }

    /// Removes the stores even if a signal ends the program.
    private static func removeWhenEnded(_ directory: String) -> [any DispatchSourceSignal] {
        [SIGINT, SIGTERM].map { number in
            signal(number, SIG_IGN)
            let source = DispatchSource.makeSignalSource(signal: number)
            source.setEventHandler {
                isEnding.withLock { $0 = true }
                try? FileManager.default.removeItem(atPath: directory)
                exit(128 + number)
            }
            source.resume()
            return source
        }
    }

    private static func say(error text: String, terminator: String = "\n") {
        // Flush first, so that standard output and standard error keep their order, even in a file.
        fflush(nil)
        FileHandle.standardError.write(Data((text + terminator).utf8))
    }
}
