internal import Holdfast
private import HoldfastPlatform
package import HoldfastTesting
internal import RaftApply
import RegionFailover
import ReplayFormat
internal import ReplayStore

/// The commands of `FailoverStateMachine` for the conformance suite.
///
/// The counter that the suite observes is the number of writes in one region's queue. Each `step` command removes one
/// write from that queue.
package struct FailoverConformanceCommands: ConformanceCommands {
    private static let regions: [RegionID] = ["us", "eu", "ap"]
    /// The region whose queue length is the counter that the suite observes; random commands do not change it.
    private static let counted: RegionID = "counted"

    /// Creates the commands.
    package init() {}

    private static func command(_ command: FailoverCommand) -> ConformanceCommand {
        ConformanceCommand(kind: command.kind, payload: command.encoded())
    }

    private static func writes(_ sequences: ClosedRange<UInt64>, _ bytes: Int, incarnation: UInt64 = 1)
        -> [OutstandingWrite]
    {
        sequences.map { sequence in
            var random = SplitMix64(seed: sequence)
            let value = (0..<bytes).map { _ in UInt8.random(in: 0...255, using: &random) }
            return OutstandingWrite(
                origin: "us",
                incarnation: incarnation,
                sequence: sequence,
                key: Array("key \(sequence % 13)".utf8),
                value: value
            )
        }
    }

    private static func append(_ writes: [OutstandingWrite], to regions: [RegionID], ifEpoch: UInt64? = nil)
        -> FailoverCommand
    {
        let now = Timestamp(milliseconds: 1_800_000_000_000)
        return ReplicatedController.command(appending: writes, to: regions, ifEpoch: ifEpoch, now: now, level: 1)
    }

    /// The commands that configure a deployment, and append 2,500 writes for the `step` commands to remove.
    package var setUp: [ConformanceCommand] {
        let configuration = FailoverConfiguration(
            local: "us",
            regions: Self.regions + [Self.counted],
            historyCapacity: 40
        )
        return [
            Self.command(.configure(configuration, limits: nil, force: false, ifEpoch: nil)),
            Self.command(Self.append(Self.writes(1...2500, 8, incarnation: 7), to: [Self.counted])),
        ]
    }

    /// A command that drains one write, and so decreases the counter by one.
    package var step: ConformanceCommand { Self.command(.drain(Self.counted, max: 1)) }

    /// A command that drains no writes, and whose outcome contains the number of queued writes.
    package var look: ConformanceCommand { Self.command(.drain(Self.counted, max: 0)) }

    /// A command that is always refused, because it acknowledges a position that was never assigned.
    package var refused: ConformanceCommand {
        Self.command(.acknowledge(Self.counted, through: .max - 1, batch: nil, ifEpoch: nil))
    }

    /// Returns a command that appends one write with a value of `bytes` bytes.
    ///
    /// It increases the counter by one, whereas ``step`` decreases it.
    package func large(_ bytes: Int) -> ConformanceCommand {
        Self.command(Self.append(Self.writes(1...1, bytes, incarnation: 9), to: [Self.counted]))
    }

    /// Decodes the number of remaining writes from the outcome of a drain; nil for any other outcome.
    package func value(_ outcome: [UInt8]) -> Int? {
        guard let row = try? RaftRows.Outcome(decoding: outcome.span),
            case .drained(let receipt)? = try? FailoverOutcome.decode(row)
        else { return nil }
        return Int(receipt.remaining)
    }

    /// Returns a random command, which never changes the queue that serves as the counter.
    package func any(_ random: inout SplitMix64) -> ConformanceCommand {
        let region = Self.regions[Int.random(in: 0..<Self.regions.count, using: &random)]
        let epoch: UInt64? = Int.random(in: 0..<4, using: &random) == 0 ? UInt64.random(in: 1...3, using: &random) : nil
        return Self.command(Self.any(&random, region, epoch))
    }

    private static func any(_ random: inout SplitMix64, _ region: RegionID, _ epoch: UInt64?) -> FailoverCommand {
        let position = UInt64.random(in: 0...60, using: &random)
        switch Int.random(in: 0..<21, using: &random) {
        case 0: return .heartbeat(region)
        case 1:
            return .observe(
                regions.map {
                    FailoverCommand.RegionSilence($0, milliseconds: Int64.random(in: 0...20_000, using: &random))
                }
            )
        case 2: return .demoteAndPromote(region, ifEpoch: epoch)
        case 3: return .switchover(region, ifEpoch: epoch)
        case 4:
            return .readmit(region, maximumPending: position, force: Bool.random(using: &random), ifEpoch: epoch)
        case 5: return .pause(region, reason: "because \(position)", until: nil)
        case 6: return .resume(region, until: nil)
        case 7: return .clearResync(region)
        case 8: return .acknowledge(region, through: position, batch: nil, ifEpoch: epoch)
        case 9: return .drain(region, max: UInt32.random(in: 0...30, using: &random))
        case 10:
            let overflow: QueueLimits.Overflow = Bool.random(using: &random) ? .dropOldest : .reject
            var limits = QueueLimits()
            limits.entriesMax = 20 + position
            limits.bytesMax = Bool.random(using: &random) ? 4_000 + position : nil
            limits.overflow = overflow
            return .setLimits(region, limits)
        case 11: return .setReplaySettings(region, ReplaySettings())
        case 12:
            let entries = ParkedEntries(
                queue: UInt32.random(in: 1...4, using: &random),
                positions: max(1, position)...(max(1, position) + 2),
                cause: .attempts,
                attempts: 3,
                reason: "refused"
            )
            return .park(region, entries)
        case 13: return .retryDead(region, .all, below: .max)
        case 14: return .dropDead(region, .all, below: .max)
        case 15: return .raiseVersion(position % 2 == 0 ? 1 : FailoverCommand.versionMax)
        case 16:
            let place = FailoverCommand.QueuePlace(queue: UInt32.random(in: 1...4, using: &random), position: position)
            return .setAttempts(region, at: place, UInt32.random(in: 0...3, using: &random))
        case 17:
            let successor = regions[Int.random(in: 0..<regions.count, using: &random)]
            return .replacePrimary(region, with: successor, force: Bool.random(using: &random), ifEpoch: epoch)
        case 18:
            let intent = Removal.Intent(
                Removal.Action.allCases[Int(position) % Removal.Action.allCases.count],
                region,
                queue: UInt32.random(in: 1...4, using: &random),
                positions: position...(position + 5),
                cause: LeadCause(by: "conformance")
            )
            return .remove(RemovalStep(intent, [position...position, (position + 3)...(position + 5)]))
        default:
            let first = UInt64.random(in: 1...200, using: &random)
            // Sometimes change the size of the values, so that a write reuses an identity with different content.
            let bytes = position % 8 == 0 ? 41 : 40
            let writes = writes(first...(first + UInt64.random(in: 0...12, using: &random)), bytes)
            let targets = Bool.random(using: &random) ? regions : [region]
            return append(writes, to: targets, ifEpoch: epoch)
        }
    }
}
