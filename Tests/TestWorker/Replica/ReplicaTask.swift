import Foundation
import Holdfast
import HoldfastPlatform
import HoldfastTesting
import RaftApply
import RegionFailover
import ReplayFormat
import ReplayStore
import TestSupport

/// The subcommands that change a replica's state.
enum ReplicaTask {
    /// `apply DIRECTORY LOG_SEED COMMANDS BATCH_SEED` generates a log, and applies it to a replica in random batches.
    ///
    /// It prints the digest at every 1,024th command. The lines are the same in any process, whatever its hash seed,
    /// locale and batches.
    static func apply(_ arguments: [String]) async throws {
        guard arguments.count == 4, let seed = UInt64(arguments[1]), let count = Int(arguments[2]),
            let batches = UInt64(arguments[3])
        else { return usage() }
        // Each process already orders dictionaries differently. Let the environment vary the locale too.
        _ = unsafe setlocale(LC_ALL, "")
        var (random, sizes) = (SplitMix64(seed: seed), SplitMix64(seed: batches))
        let commands = LiveCommands()
        var log = ConformanceLog(commands)
        let machine = try await open(arguments[0])
        var left = count
        while left > 0 {
            let part = min(left, Int(ReplicationLimits.digestInterval))
            log.addRandom(commands, part, &random)
            left -= part
            let index = log.addDigest().index
            var entries = log.takeNewEntries()[...]
            while !entries.isEmpty {
                let batch = entries.prefix(Int.random(in: 1...400, using: &sizes))
                _ = try await machine.apply(Array(batch))
                entries = entries.dropFirst(batch.count)
            }
            print(index, try await machine.storedDigests()[index] ?? "none")
        }
        await machine.close()
    }

    /// `install DIRECTORY SNAPSHOT` replaces a replica's state by a snapshot, whose manifest is in `SNAPSHOT.json`.
    static func install(_ arguments: [String]) async throws {
        guard arguments.count == 2 else { return usage() }
        let (path, snapshot) = (arguments[0], arguments[1])
        let manifest = try JSONDecoder().decode(
            SnapshotManifest.self,
            from: Data(contentsOf: URL(fileURLWithPath: snapshot + ".json"))
        )
        let machine = try await open(path)
        guard try await machine.installSnapshot(from: snapshot, manifest) else {
            fatalError("the snapshot is not newer")
        }
        await machine.close()
    }

    private static func open(_ path: String) async throws -> FailoverStateMachine {
        try await FailoverStateMachine.open(
            at: path,
            cluster: Array("log worker".utf8),
            options: StoreOptions(acknowledgeReserveBytes: 64 << 10, logger: .silent)
        )
    }
}

/// The commands of the conformance suite, and appends and drains of new writes.
private struct LiveCommands: ConformanceCommands {
    private let base = FailoverConformanceCommands()
    /// The next write of each region's queue: an origin must leave no gaps, because each one would need a row for ever.
    private let next = Lock<[RegionID: UInt64]>([:])

    var setUp: [ConformanceCommand] { base.setUp }
    var step: ConformanceCommand { base.step }

    func any(_ random: inout SplitMix64) -> ConformanceCommand {
        let regions: [RegionID] = ["us", "eu", "ap"]
        let region = regions[Int.random(in: 0..<3, using: &random)]
        switch Int.random(in: 0..<10, using: &random) {
        case 0..<4: return base.any(&random)
        case 4..<7: return command(.drain(region, max: UInt32.random(in: 0...40, using: &random)))
        default:
            let count = UInt64.random(in: 1...12, using: &random)
            let first = next.withLock { next in
                let first = next[region, default: 1]
                next[region] = first + count
                return first
            }
            let writes = (first..<(first + count)).map { sequence in
                OutstandingWrite(
                    origin: "live",
                    incarnation: 1,
                    sequence: sequence,
                    key: Array("key \(sequence % 101)".utf8),
                    value: Array(repeating: UInt8(truncatingIfNeeded: sequence), count: Int(sequence % 90))
                )
            }
            let time = Timestamp(milliseconds: 1_800_000_000_000)
            let level = Int.random(in: 0...1, using: &random)
            return command(.append([region], LogFrame.build(writes, enqueuedAt: time, level: level), ifEpoch: nil))
        }
    }

    private func command(_ command: FailoverCommand) -> ConformanceCommand {
        ConformanceCommand(kind: command.kind, payload: command.encoded())
    }
}
