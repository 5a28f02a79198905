import CrashOracle
import FoundationEssentials
import HoldfastCore
import HoldfastPlatform
import HoldfastProcess
import HoldfastTextFormats

struct CrashRun {
    /// When a run stops: after a number of rounds or a duration, whichever is reached first.
    struct End {
        var rounds: UInt64?
        var milliseconds: Int64?
    }

    struct Place {
        let directory: String
        var store: String { directory + "/store" }
        var journal: String { directory + "/journal" }
        var output: String { directory + "/output" }

        init(_ directory: String) { self.directory = directory }

        var isMade: Bool { FileSystem.exists(journal) || FileSystem.exists(output) }
    }

    private let directory: String
    private let seed: UInt64
    private let end: End
    private let environment = ProcessInfo.processInfo.environment
    private let started = System.elapsedMilliseconds
    private var random: SplitMix64
    private var verifier: CrashVerifier?
    private var finished = ConservationTally(issued: 0)
    private let showsProgress = File.standardError.isTerminal
    private var reportedAt: Int64 = 0

    private(set) var made: [Place] = []
    private(set) var rounds: UInt64 = 0
    private(set) var kills: UInt64 = 0
    private(set) var killsBeforeWork: UInt64 = 0
    private(set) var violations: [ConservationViolation] = []

    /// The number of rounds before a new store is created.
    private static let roundsPerStore: UInt64 = 25
    private static let millisecond: UInt64 = 1_000_000

    init(_ directory: String, seed: UInt64, _ end: End) {
        self.directory = directory
        self.seed = seed
        self.end = end
        random = SplitMix64(seed: seed)
    }

    /// The directory of the current store.
    var place: Place? { made.last }
    var stores: UInt64 { UInt64(made.count) }

    /// The counts of acknowledged, received and otherwise removed writes, summed over all stores of the test.
    var tally: ConservationTally {
        var tally = finished
        if let verifier { tally.add(verifier.oracle.tally) }
        return tally
    }

    var milliseconds: Int64 { System.elapsedMilliseconds - started }

    /// Runs rounds until the round or time limit is reached, a signal arrives, or a store violates a guarantee.
    mutating func run(_ isInterrupted: () -> Bool) throws {
        defer { if reportedAt > 0 { drawProgress("") } }
        while violations.isEmpty, !isInterrupted(), !isOver {
            if rounds.isMultiple(of: Self.roundsPerStore) { try startNextStore() }
            try runRound()
            report()
        }
        if violations.isEmpty { try finishStore() }
    }

    private var isOver: Bool {
        if let most = end.rounds, rounds >= most { return true }
        return end.milliseconds.map { milliseconds >= $0 } ?? false
    }

    /// Empties and verifies the current store, if there is one, then creates the directory for the next store.
    private mutating func startNextStore() throws {
        try finishStore()
        guard violations.isEmpty else { return }
        let fresh = Place("\(directory)/\(stores + 1)")
        try FileSystem.makeDirectory(fresh.directory)
        made.append(fresh)
        verifier = CrashVerifier(store: fresh.store, journal: fresh.journal, seed: seed &+ stores)
    }

    /// Lets a process deliver all queued writes, then verifies the store for the last time.
    private mutating func finishStore() throws {
        guard let place else { return }
        let child = try start(place, ["--worker-empties"])
        if let ending = try wait(child) { try recordExit(ending, isKilled: false) }
        if violations.isEmpty { try verify() }
        guard violations.isEmpty else { return }
        finished = tally
        verifier = nil
    }

    private func start(_ place: Place, _ more: [String]) throws -> ChildProcess {
        let arguments = ["crashtest", "--seed", "\(seed &+ stores)", "--worker-life", "\(rounds)"]
        return try attempt("started") { () throws(SystemError) in
            let output = try File(appendingTo: place.output)
            return try ChildProcess(
                "/proc/self/exe",
                arguments + more + ["--", place.directory],
                environment: environment,
                standardInput: File("/dev/null", 0),
                standardOutput: output,
                standardError: output
            )
        }
    }

    private func attempt<Value>(_ what: String, _ body: () throws(SystemError) -> Value) throws(Failure) -> Value {
        do throws(SystemError) {
            return try body()
        } catch {
            throw Failure(.other, code: "ioFailed", "A worker process could not be \(what): \(error.description).")
        }
    }

    private mutating func runRound() throws {
        guard violations.isEmpty, let place else { return }
        let child = try start(place, [])
        rounds += 1
        // Kill one in four workers during start-up, and the others during their workload, which has begun once the
        // workload's journal grows.
        if Int.random(in: 0..<4, using: &random) == 0 {
            _ = try wait(child, UInt64.random(in: 0...(40 * Self.millisecond), using: &random))
        } else {
            let size = Self.size(place.journal)
            while try wait(child, Self.millisecond) == nil, Self.size(place.journal) == size {}
            _ = try wait(child, UInt64.random(in: 0...(400 * Self.millisecond), using: &random))
        }
        child.kill()
        guard let ending = try wait(child) else { return }
        try recordExit(ending, isKilled: true)
        if violations.isEmpty { try verify() }
    }

    private func wait(_ child: ChildProcess, _ nanoseconds: UInt64? = nil) throws -> ChildProcess.Ending? {
        try attempt("waited for") { () throws(SystemError) in try child.wait(atMost: nanoseconds) }
    }

    private static func size(_ path: String) -> Int64 { (try? File(path, 0).size()) ?? 0 }

    private mutating func recordExit(_ ending: ChildProcess.Ending, isKilled: Bool) throws {
        let killed: Int32 = 9
        switch ending {
        case .signalled(killed) where isKilled: kills += 1
        case .exited(0): break
        default:
            let bytes = place.flatMap { try? File($0.output, 0).read(atMost: 4096) } ?? []
            let said = String(decoding: bytes, as: UTF8.self)
            if let reason = Self.diskFullMessage(said, directory) { throw FullDisk(reason: reason) }
            let detail = "a worker process failed on the store (\(ending)): \(said)"
            violations.append(ConservationViolation(kind: .damaged, region: nil, positions: nil, detail: detail))
        }
    }

    private mutating func verify() throws {
        guard var verifier else { return }
        let before = verifier.wasOpened
        violations += try verifier.verify()
        if !before, !verifier.wasOpened { killsBeforeWork += 1 }
        self.verifier = verifier
    }

    // MARK: Progress

    private mutating func report() {
        guard showsProgress, milliseconds - reportedAt > 200 else { return }
        reportedAt = milliseconds
        var text = "round \(rounds), \(kills) kills, \(tally.acknowledged) writes acknowledged"
        var left: [Int64] = []
        if let most = end.milliseconds { left.append(most - milliseconds) }
        if let most = end.rounds {
            left.append(milliseconds * Int64(clamping: most - rounds) / Int64(clamping: rounds))
        }
        if let least = left.min() { text += ", \(durationText(max(0, least))) left" }
        drawProgress(text)
    }
}

// MARK: A full disk, which is not a violation

extension CrashRun {
    /// A worker process ended because the disk is full.
    private struct FullDisk: Error { var reason: String }

    /// The first line of a process's output, if a full disk ended the process; nil for other causes.
    private static func diskFullMessage(_ said: String, _ directory: String) -> String? {
        let isReported = ["disk is full", "No space left", "quota exceeded"].contains { said.contains($0) }
        let free = (try? FileSystem.freeBytes(at: directory)) ?? .max
        guard isReported || free < 1 << 20 else { return nil }
        let line = (said.split(separator: "\n").first ?? "a worker process failed").trimmingPrefix("holdfast: ")
        return printable(String(line.hasSuffix(".") ? line.dropLast() : line))
    }

    /// The error's description if it means that the disk is full; nil for other errors.
    static func diskFullMessage(_ error: any Error) -> String? {
        switch error {
        case let full as FullDisk: full.reason
        case let error as HoldfastError where error.code == .full: printable("\(error)")
        case let error as SystemError where HoldfastError(error).code == .full: printable(error.description)
        default: nil
        }
    }

    /// How much more free disk space a run needs, in MiB.
    static func mebibytesMissing(in directory: String) -> UInt64 {
        let free = ((try? FileSystem.freeBytes(at: directory)) ?? 0) >> 20
        return mebibytes > free ? mebibytes - free : 1
    }

    /// A generous estimate of the disk space that a crash test needs, in MiB.
    private static let mebibytes: UInt64 = 256
}
