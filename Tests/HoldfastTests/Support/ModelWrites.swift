import Holdfast
import HoldfastTesting

/// Makes the calls of a model test: one write or many, new or repeated, and sometimes another write with an earlier
/// identity.
struct ModelWrites {
    /// The writes of accepted calls, which later calls repeat.
    var sent: [OutstandingWrite] = []
    private let seed: UInt64
    private let origins: Int
    private let incarnations: UInt64
    /// 0: rising, with gaps; 1: falling; 2: in no order.
    private let order: Int
    private var last: UInt64 = 1 << 40

    init(seed: UInt64) {
        self.seed = seed
        origins = seed % 3 == 0 ? 1 : 3
        incarnations = [1, 3, 24][Int(seed / 3 % 3)]
        order = Int(seed / 2 % 4) % 3
    }

    mutating func call(_ random: inout SplitMix64) -> [OutstandingWrite] {
        seed % 2 == 0 ? block(&random) : retry(&random)
    }

    /// Neighbouring writes, in order or not; everything depends on the identity, so that a repetition is the same write.
    private func block(_ random: inout SplitMix64) -> [OutstandingWrite] {
        let count = [1, 1, 2, 40, 300, 700].randomElement(using: &random) ?? 1
        let start = UInt64.random(in: 1...2000, using: &random)
        let size = [0, 3, 60, 900].randomElement(using: &random) ?? 0
        let isShuffled = Int.random(in: 0..<3, using: &random) == 0
        var writes = (0..<UInt64(count)).map { offset in
            let sequence = start + offset
            return OutstandingWrite(
                origin: sequence % 7 == 0 ? "eu-west-1" : "us-east-1",
                incarnation: sequence % 3,
                sequence: sequence,
                key: [UInt8](repeating: UInt8(truncatingIfNeeded: sequence), count: Int(sequence % 40)),
                value: [UInt8](repeating: UInt8(truncatingIfNeeded: sequence / 3), count: size),
                kind: sequence % 11 == 0 ? .delete : .put,
                timestamp: sequence % 5 == 0 ? Timestamp(milliseconds: -Int64(sequence)) : nil,
                clock: sequence % 13 == 0 ? [1, 2, 3] : []
            )
        }
        if isShuffled { writes.shuffle(using: &random) }
        if Int.random(in: 0..<6, using: &random) == 0 { writes[writes.count / 2].value.append(1) }
        return writes
    }

    /// Earlier writes with a new time, as in a retry, and new ones.
    private mutating func retry(_ random: inout SplitMix64) -> [OutstandingWrite] {
        var writes: [OutstandingWrite] = []
        let again = sent.isEmpty ? 0 : Int.random(in: 0...2, using: &random) * Int.random(in: 1...40, using: &random)
        let start = Int.random(in: 0...max(0, sent.count - again), using: &random)
        for var write in sent[start..<min(start + again, sent.count)] {
            write.timestamp = Timestamp(milliseconds: Int64.random(in: 0...9, using: &random))
            write.clock = [UInt8.random(in: 0...9, using: &random)]
            writes.append(write)
        }
        for _ in 0..<([0, 1, 1, 30].randomElement(using: &random) ?? 1) { writes.append(next(&random)) }
        if Int.random(in: 0..<4, using: &random) == 0, !writes.isEmpty {
            let index = Int.random(in: 0..<writes.count, using: &random)
            switch Int.random(in: 0..<3, using: &random) {
            case 0: writes[index].key.append(0)
            case 1: writes[index].value.append(0)
            default: writes[index].kind = .delete
            }
        }
        // Each identity is in a call only once, since differences within a call are refused before the queue is read.
        var identities: Set<WriteIdentity> = []
        return writes.filter { identities.insert($0.identity).inserted }
    }

    private mutating func next(_ random: inout SplitMix64) -> OutstandingWrite {
        let step = UInt64.random(in: 1...3, using: &random)
        switch order {
        case 0: last += step
        case 1: last -= step
        default: last = UInt64.random(in: 1...900, using: &random)
        }
        // If the sequences rise, the incarnations rise too.
        let incarnation = order == 0 ? (last - 1 << 40) / 200 : UInt64.random(in: 0..<incarnations, using: &random)
        return OutstandingWrite(
            origin: ["us-east-1", "eu-west-1", "x"][Int.random(in: 0..<origins, using: &random)],
            incarnation: min(incarnation, incarnations - 1),
            sequence: last,
            key: "k\(last % 7)",
            value: "v\(last)"
        )
    }
}
