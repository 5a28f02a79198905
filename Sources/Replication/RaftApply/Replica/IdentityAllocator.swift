internal import Holdfast
internal import HoldfastBytes
internal import HoldfastPlatform
internal import RegionFailover
internal import ReplayFormat
internal import ReplayStore

/// Allocates identities for writes that are appended without one.
///
/// Identities are assigned before the writes are proposed, so all replicas see the same ones, and a retried command
/// queues nothing twice. The origin is derived from the member's name, which only one process may use at a time.
struct IdentityAllocator: Sendable {
    private let origin: RegionID
    private var next: UInt64
    /// For each set of regions, the unused part of its current block of sequence numbers.
    private var blocks: [[RegionID]: Range<UInt64>] = [:]

    /// The number of sequence numbers that are reserved at a time for one set of regions.
    ///
    /// Blocks keep each region's numbers contiguous, which is cheap for receivers because they store them as ranges.
    private static let blockSize: UInt64 = 4096
    private static let blocksMax = 1024

    /// The origin of the identities that a member assigns.
    ///
    /// It changes with each rollback, which makes the queues forget identities that receivers have already seen.
    static func origin(_ store: StoreID, member: String, rolledBackAt: Timestamp?) -> RegionID {
        var name = Array(member.utf8)
        if let rolledBackAt { name.append(bigEndian: rolledBackAt.milliseconds) }
        return RegionID(stringLiteral: "\(store).\(hexadecimal(XXH3.hash64(name.span)))")
    }

    /// Creates an allocator whose numbers follow those that `time` stands for, and `last`, the highest accepted one.
    init(_ origin: RegionID, at time: Timestamp, after last: UInt64) {
        self.origin = origin
        // An earlier process may have reserved blocks beyond `last`, for commands that are still in flight.
        let reserved = last == 0 || last >= 1 << 62 ? 0 : last + Self.blockSize * UInt64(Self.blocksMax)
        next = max(1, WriteIdentity.firstSequence(at: time), reserved)
    }

    /// Allocates `count` consecutive identities for writes to `regions`, and returns the first.
    mutating func allocate(_ count: Int, for regions: [RegionID]) -> WriteIdentity {
        let count = UInt64(count)
        var block = blocks[regions] ?? next..<next
        if block.count < count {
            block = next..<(next + max(count, Self.blockSize))
            next = block.upperBound
        }
        // The region names have not been validated yet, so callers could add any number of keys to `blocks`. Clear it
        // when it reaches its limit.
        if blocks.count == Self.blocksMax { blocks = [:] }
        blocks[regions] = (block.lowerBound + count)..<block.upperBound
        return WriteIdentity(origin: origin, incarnation: 0, sequence: block.lowerBound)
    }
}

extension Replica {
    /// Allocates `count` consecutive identities for new writes to `regions`, and returns the first.
    func newIdentity(for count: Int, to regions: [RegionID]) async throws(HoldfastError) -> WriteIdentity {
        if identityAllocator.withLock({ $0 == nil }) {
            // The first sequence number must be above all those of an earlier process with this member name. The queues
            // know them after a linearizable read, even if that process had a fast clock. The time covers queues that
            // have been removed.
            try await wait(for: .linearizable)
            let time = max(clock.now.time, Timestamp(milliseconds: clock.source.wallMilliseconds))
            let member = options.name
            let first = try await stateMachine.store.transact { (transaction) throws(HoldfastError) in
                let rollback = transaction.lastRollback
                let origin = IdentityAllocator.origin(transaction.storeID, member: member, rolledBackAt: rollback)
                return IdentityAllocator(origin, at: time, after: try transaction.lastSequence(of: origin))
            }
            identityAllocator.withLock { $0 = $0 ?? first }
        }
        return identityAllocator.withLock { numbers in
            guard let first = numbers?.allocate(count, for: regions) else {
                preconditionFailure("the numbers were just set")
            }
            return first
        }
    }
}
