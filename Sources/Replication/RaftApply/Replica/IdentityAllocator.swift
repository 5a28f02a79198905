internal import HoldfastBytes
internal import HoldfastCore
internal import HoldfastPlatform
internal import RegionFailover
internal import ReplayFormat
internal import ReplayStore

/// Allocates identities for writes that are appended without one.
///
/// Identities are assigned before the writes are proposed, so all replicas see the same ones, and a retried command
/// queues nothing twice. The origin is derived from the member's name, which only one process may use at a time.
struct IdentityAllocator: Sendable {
    /// The deployment's nonce, from which the origin was derived; nil if it had none.
    let nonce: UInt64?
    private let origin: RegionID
    private var next: UInt64
    /// For each set of regions, the unused part of its current block of sequence numbers.
    private var blocks: [[RegionID]: Range<UInt64>] = [:]

    /// The number of sequence numbers that are reserved at a time for one set of regions.
    ///
    /// Blocks keep each region's numbers contiguous, which is cheap for receivers because they store them as ranges.
    private static let blockSize: UInt64 = 4096
    private static let blocksMax = 1024

    /// Creates a member's allocator.
    ///
    /// Its first sequence number is derived from `time`, unless the queues have already accepted a higher one.
    init(member: String, at time: Timestamp, _ transaction: inout StoreTransaction) throws(HoldfastError) {
        nonce = try RaftRows.Applied.read(try transaction.row(RaftRows.appliedKey, in: .raft)).numbering?.nonce
        // A rollback makes the queues forget identities that receivers have seen, so each one needs a new origin.
        var name = Array(member.utf8)
        if let rolledBackAt = transaction.lastRollback { name.append(bigEndian: rolledBackAt.milliseconds) }
        if let nonce { name.append(bigEndian: nonce) }
        origin = AssignedOrigin.member.origin(in: transaction.storeID, XXH3.hash64(name.span))
        let last = try transaction.lastSequence(of: origin)
        // Prefer the time, because `last` goes back if the log does, and a number derived from it would then repeat.
        next = max(1, WriteIdentity.firstSequence(at: time))
        // An earlier process had a faster clock. It may have reserved blocks beyond `last`, for commands in flight.
        if next <= last, last < 1 << 62 { next = last + Self.blockSize * UInt64(Self.blocksMax) }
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
        // Without a nonce, as just after a rollback, the allocator in memory remains valid: its numbers only increase.
        func isCurrent(_ allocator: IdentityAllocator?, nonce: UInt64?) -> Bool {
            allocator.map { nonce == nil || $0.nonce == nonce } ?? false
        }
        let nonce = stateMachine.holder.published.applied.numbering?.nonce
        if !identityAllocator.withLock({ isCurrent($0, nonce: nonce) }) {
            // The first sequence number must be above all those of an earlier process with this member name. The queues
            // know them after a linearizable read, even if that process had a fast clock. The time covers queues that
            // have been removed, and writes that the log has lost.
            try await wait(for: .linearizable)
            let time = max(clock.now.time, Timestamp(milliseconds: clock.source.wallMilliseconds))
            let member = options.name
            let new = try await stateMachine.store.transact { (transaction) throws(HoldfastError) in
                try IdentityAllocator(member: member, at: time, &transaction)
            }
            identityAllocator.withLock { if !isCurrent($0, nonce: new.nonce) { $0 = new } }
        }
        return identityAllocator.withLock { numbers in
            guard let first = numbers?.allocate(count, for: regions) else {
                preconditionFailure("the numbers were just set")
            }
            return first
        }
    }
}
