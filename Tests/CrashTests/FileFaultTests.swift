import Foundation
import Glibc
import HoldfastTesting
import TestSupport
import Testing

/// A file call that fails: its kind, the error, how it fails, and whether all later calls of its kind fail too.
struct FileFault: Sendable, CustomTestStringConvertible {
    var calls: String
    var number: Int32
    var manner: String
    var lasts: Bool

    static let all: [Self] =
        [
            Self(calls: "write", number: EIO, manner: "notDone", lasts: false),
            Self(calls: "write", number: EIO, manner: "notDone", lasts: true),
            Self(calls: "sync", number: EIO, manner: "notDone", lasts: false),
            Self(calls: "sync", number: EIO, manner: "notDone", lasts: true),
            Self(calls: "durable", number: EIO, manner: "notDone", lasts: false),
            Self(calls: "durable", number: EIO, manner: "done", lasts: false),
            Self(calls: "durable", number: EIO, manner: "done", lasts: true),
            Self(calls: "other", number: EIO, manner: "notDone", lasts: false),
            Self(calls: "other", number: EIO, manner: "notDone", lasts: true),
            // A short write must count as a full disk even if the file system reports free space afterwards.
            Self(calls: "write", number: ENOSPC, manner: "half", lasts: false),
        ]
        + [ENOSPC, EDQUOT].flatMap { number in
            [false, true].map { Self(calls: "other", number: number, manner: "notDone", lasts: $0) }
                + [Self(calls: "durable", number: number, manner: "done", lasts: false)]
        }

    /// A quick run omits `EDQUOT`, which takes the same paths as `ENOSPC`, and lasting failures of the minor calls.
    static var sample: [Self] {
        guard FileFaultTests.seeds == nil else { return all }
        let distinct = all.filter { $0.number != EDQUOT && !($0.lasts && $0.calls == "other" && $0.number == EIO) }
        return Rounds.quarter(distinct)
    }

    var name: String {
        switch number {
        case EIO: "EIO"
        case ENOSPC: "ENOSPC"
        default: "EDQUOT"
        }
    }

    /// Whether the fault must poison some handles; otherwise it must poison none.
    ///
    /// Nil if either is right: a store can continue without its journal if its data file still accepts writes.
    var poisons: Bool? {
        if number == EIO { return calls == "sync" && !lasts ? nil : true }
        return calls == "durable" ? true : lasts ? nil : false
    }

    var testDescription: String { "\(name), \(calls), \(manner), \(lasts ? "from there on" : "once")" }
}

@Suite("A disk that fails", .throttled) struct FileFaultTests {
    static let seeds = Rounds.requested.map { UInt64($0) }

    private static let library: Result<(TemporaryDirectory, String), any Error> = Result {
        let directory = try TemporaryDirectory()
        return (directory, try Tool.library("faults", in: directory.path))
    }

    /// Runs the worker, and returns its counts.
    @discardableResult
    private func run(_ arguments: [String], _ environment: [String: String] = [:]) throws -> [String: Int] {
        let outcome = try Tool.run(arguments, program: Tool.worker, environment: environment)
        print("\(outcome.lines.first ?? "") [\(arguments.joined(separator: " "))]")
        #expect(outcome.status == 0, "\(arguments): \(outcome.status), \(outcome.output)\(outcome.errorOutput)")
        #expect(outcome.lines.last == "wrong: 0", "\(arguments): \(outcome.output)")
        let counts = outcome.lines.suffix(4).compactMap { line -> (String, Int)? in
            let parts = line.components(separatedBy: ": ")
            return parts.count == 2 ? Int(parts[1]).map { (parts[0], $0) } : nil
        }
        return Dictionary(counts) { first, _ in first }
    }

    @Test(
        "a fault at any file call gives the right error, and no write is lost or doubled",
        arguments: FileFault.sample
    )
    func calls(fault: FileFault) throws { try sweep(fault, "calls") }

    @Test(
        "a fault under a receiver's store gives the right error, and no applied write is forgotten or doubled",
        arguments: FileFault.sample
    )
    func ledger(fault: FileFault) throws { try sweep(fault, "ledgerCalls") }

    private func sweep(_ fault: FileFault, _ workload: String) throws {
        let (tools, library) = try Self.library.get()
        // Test each call of a short workload, and every thirteenth call of a longer one unless the environment asks for
        // all.
        for seed in 1...(Self.seeds ?? 1) {
            let directory = try TemporaryDirectory(in: MountedDisk.fastDirectory)
            let shares = Self.seeds == nil ? [("6", "1", "1"), ("40", "\(1 + seed % 7)", "13")] : [("40", "1", "1")]
            for (operations, first, step) in shares {
                let counts = try run(
                    [
                        workload, directory.path, fault.calls, "\(fault.number)", fault.manner,
                        fault.lasts ? "lasts" : "once", "\(seed)", operations, first, step,
                    ],
                    ["LD_PRELOAD": library]
                )
                // The fault occurred, and the handle is poisoned if the contents of the disk are unknown.
                #expect(counts["failed calls", default: 0] > 0, "\(workload), \(fault)")
                let isPoisoned = counts["poisoned handles", default: 0] > 0
                #expect(isPoisoned == fault.poisons ?? isPoisoned, "\(workload), \(fault): \(counts)")
            }
        }
        _ = tools
    }

    @Test("reaching the limit on file sizes counts as a full disk", arguments: [1] as [UInt64])
    func fileSize(seed: UInt64) throws {
        for seed in seed...(Self.seeds ?? seed) {
            let directory = try TemporaryDirectory(in: MountedDisk.fastDirectory)
            // The limits range from nothing to more than the workload needs.
            let (step, count) = Self.seeds == nil ? (100_000, 20) : (4_096, 500)
            let counts = try run(["fileSize", directory.path, "\(seed)", "40", "0", "\(step)", "\(count)"])
            #expect(counts["full", default: 0] > 0 && counts["poisoned handles"] == 0, "\(counts)")
        }
    }
}
