internal import Bytes
internal import Holdfast
internal import Platform
internal import RegionFailover
internal import ReplayFormat
internal import ReplayStore

/// The identities that a member gives to writes that come without one.
///
/// The member gives them before it proposes the writes. So all replicas see the same identities, and a command that is
/// proposed again queues nothing twice. The origin belongs to the member's name, which only one process has at a time.
struct ReplicaNumbers: Sendable {
    private let origin: RegionID
    private var next: UInt64
    /// The rest of the block from which the writes for these regions get their sequences.
    private var blocks: [[RegionID]: Range<UInt64>] = [:]

    /// How many sequences a set of regions gets at once, since receivers store ranges of sequences.
    private static let blockSize: UInt64 = 4096
    private static let blocksMax = 1024

    /// `time`: A time after all writes of an earlier process with this name.
    init(_ store: StoreID, member: String, at time: Timestamp) {
        origin = RegionID(stringLiteral: "\(store).\(hexadecimal(XXH3.hash64(Array(member.utf8).span)))")
        next = max(1, WriteIdentity.firstSequence(at: time))
    }

    /// The identity of the first of `count` writes for `regions`; those of the others follow it.
    mutating func take(_ count: Int, for regions: [RegionID]) -> WriteIdentity {
        let count = UInt64(count)
        var block = blocks[regions] ?? next..<next
        if block.count < count {
            block = next..<(next + max(count, Self.blockSize))
            next = block.upperBound
        }
        // The names of the regions have not been checked yet, so there could be any number of them.
        if blocks.count == Self.blocksMax { blocks = [:] }
        blocks[regions] = (block.lowerBound + count)..<block.upperBound
        return WriteIdentity(origin: origin, incarnation: 0, sequence: block.lowerBound)
    }
}

extension Replica {
    /// The identity of the first of `count` new writes for `regions`; those of the others follow it.
    func newIdentity(for count: Int, to regions: [RegionID]) async throws(HoldfastError) -> WriteIdentity {
        if numbers.withLock({ $0 == nil }) {
            // The log's time is then later than that of all writes of an earlier process. The wall clock is later even
            // if the log was set back to an older state.
            try await wait(for: .linearizable)
            let time = max(clock.now.time, Timestamp(milliseconds: clock.source.wallMilliseconds))
            let first = ReplicaNumbers(stateMachine.store.storeID, member: options.name, at: time)
            numbers.withLock { $0 = $0 ?? first }
        }
        return numbers.withLock { numbers in
            guard let first = numbers?.take(count, for: regions) else {
                preconditionFailure("the numbers were just set")
            }
            return first
        }
    }
}
