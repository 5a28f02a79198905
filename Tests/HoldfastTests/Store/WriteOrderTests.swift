import HoldfastTesting
import RegionFailover
import ReplayFormat
import ReplayStore
import TestSupport
import Testing

/// A write at a position of a queue; only the test knows `age`, the true order in which the writes were made.
private struct Held {
    var age: Int
    var key: [UInt8]
    var identity: WriteIdentity
    var position: UInt64 = 0
    var time: Int64 = 0
    /// What the store has recorded if the write was queued again.
    var earlier: Provenance?
}

/// The part of a store that the order of writes depends on.
private struct StoreModel {
    struct Queue {
        var entries: [Held] = []
        var dead: [Held] = []
        var end: UInt64 = 1
    }

    let id: StoreID
    let skew: Int64
    var queues = [Queue(), Queue()]

    func age(of write: Held, in queue: Int) -> WriteAge {
        var content = OutstandingWrite(origin: write.identity.origin, incarnation: 1, sequence: 0, key: "", value: "")
        content.sequence = write.identity.sequence
        let entry = QueueEntry(
            position: write.position,
            enqueuedAt: Timestamp(milliseconds: write.time),
            write: content
        )
        return WriteAge(entry, in: UInt32(queue + 1), from: write.earlier, hasOrderedTimes: true)
    }

    mutating func append(_ write: Held, to queue: Int, from earlier: Provenance? = nil, now: Int64) {
        var write = write
        write.earlier = earlier
        (write.position, write.time) = (queues[queue].end, now + skew)
        queues[queue].entries.append(write)
        queues[queue].end += 1
    }

    /// Does what a store does when it finds that an earlier release has queued writes again.
    mutating func distrustLog() { changeAll { $0.earlier = .unknown(at: $0.position) } }

    /// Does what a store does when a move brings a write from a store that may have been rolled back.
    mutating func noteArrival(from source: Provenance) {
        changeAll { write in
            guard source.store != nil, let earlier = write.earlier, earlier.isInQueue(of: source) else { return }
            if earlier.position > source.position { write.earlier?.isFirst = false }
        }
    }

    private mutating func changeAll(_ change: (inout Held) -> Void) {
        for queue in queues.indices {
            for index in queues[queue].entries.indices { change(&queues[queue].entries[index]) }
            for index in queues[queue].dead.indices { change(&queues[queue].dead[index]) }
        }
    }
}

/// Two stores with different clocks, whose writes are appended, parked, delivered, retried, moved and rolled back.
private struct History {
    private var random: SplitMix64
    private var stores: [StoreModel]
    private var copy: StoreModel
    private var now: Int64 = 1000
    /// The answers for the writes that had a rival, each with whether a rival was really newer.
    private(set) var decisions: [(answer: WriteOrder, isReplaced: Bool)] = []

    init(seed: UInt64) {
        random = SplitMix64(seed: seed)
        let skew = Int64.random(in: -20...20, using: &random)
        stores = [0, skew].enumerated().map { StoreModel(id: StoreID(high: 1, low: UInt64($0)), skew: $1) }
        copy = stores[0]
        for age in 0..<60 { step(age) }
    }

    private mutating func pick(_ count: Int) -> Int { Int.random(in: 0..<count, using: &random) }

    private mutating func step(_ age: Int) {
        now += [0, 1, 5][pick(3)]
        let (store, queue) = (pick(2), pick(2))
        let (entries, dead) = (stores[store].queues[queue].entries, stores[store].queues[queue].dead)
        switch pick(24) {
        case 0..<8:
            // A replica reserves a block of numbers for each set of regions, so assigned numbers are out of order.
            let origin = ["us", "eu", RegionID(stringLiteral: "\(stores[store].id).1")][pick(3)]
            let sequence = UInt64(age + (origin.rawValue.count > 2 ? 4096 * queue : 0))
            let identity = WriteIdentity(origin: origin, incarnation: 1, sequence: sequence)
            stores[store].append(Held(age: age, key: [UInt8(pick(2))], identity: identity), to: queue, now: now)
        case 8..<13 where !entries.isEmpty:
            let index = pick(entries.count)
            stores[store].queues[queue].dead.append(stores[store].queues[queue].entries.remove(at: index))
        case 13 where !entries.isEmpty: stores[store].queues[queue].entries.removeFirst()
        case 14..<19 where !dead.isEmpty: retry(pick(dead.count), in: queue, of: store)
        case 19, 20: move(from: queue, of: store, to: pick(2), of: pick(2))
        case 21: copy = stores[0]
        case 22 where pick(4) == 0: stores[0] = copy
        case 23 where !dead.isEmpty:
            // An earlier release retries a dead letter without a check, and leaves no record of it.
            stores[store].append(stores[store].queues[queue].dead.removeFirst(), to: queue, now: now)
            stores[store].distrustLog()
        default: break
        }
    }

    private mutating func decide(_ write: Held, _ age: WriteAge, _ rivals: [Held], in queue: Int, of store: Int)
        -> WriteOrder
    {
        var held = NewerWrites()
        held.track(write.key)
        for rival in rivals { held.record(rival.key, age: stores[store].age(of: rival, in: queue)) }
        let (answer, sameKey) = (held.order(write.key, to: age), rivals.filter { $0.key == write.key })
        if !sameKey.isEmpty { decisions.append((answer, sameKey.contains { $0.age > write.age })) }
        return answer
    }

    private mutating func retry(_ index: Int, in queue: Int, of store: Int) {
        let letter = stores[store].queues[queue].dead[index]
        let age = stores[store].age(of: letter, in: queue)
        let answer = decide(letter, age, stores[store].queues[queue].entries, in: queue, of: store)
        // The operator sometimes uses --force, which must not mislead later decisions.
        guard answer == .older || pick(3) == 0 else { return }
        stores[store].queues[queue].dead.remove(at: index)
        stores[store].append(letter, to: queue, from: letter.earlier ?? age.place, now: now)
    }

    private mutating func move(from source: Int, of store: Int, to target: Int, of other: Int) {
        guard source != target || store != other else { return }
        let rivals = stores[other].queues[target].entries + stores[other].queues[target].dead
        let name = store == other ? nil : stores[store].id
        for entry in stores[store].queues[source].entries {
            let age = stores[store].age(of: entry, in: source)
            let answer = decide(entry, name.map(age.exported) ?? age, rivals, in: target, of: other)
            guard answer == .older || pick(3) == 0 else { continue }
            stores[store].queues[source].entries.removeAll { $0.position == entry.position }
            let place = age.provenance(movedFrom: entry.position, of: UInt32(source + 1), in: name)
            stores[other].noteArrival(from: place)
            stores[other].append(entry, to: target, from: place, now: now)
        }
    }
}

@Suite("The order of writes that are queued again", .throttled) struct WriteOrderTests {
    @Test("an answer other than unknown agrees with the true ages, and most answers are decided") func histories() {
        var counts: [WriteOrder: Int] = [:]
        let first = Rounds.seed(0) * 100_000
        for seed in first..<(first + UInt64(Rounds.count(3000, thorough: 50_000))) {
            let decisions = History(seed: seed).decisions
            for decision in decisions { counts[decision.answer, default: 0] += 1 }
            let wrong = decisions.filter { $0.answer == ($0.isReplaced ? .older : .newer) }
            guard wrong.isEmpty else { return #expect(wrong.isEmpty, "seed \(seed)") }
        }
        #expect(counts[.newer, default: 0] > 1000 && counts[.older, default: 0] > 1000, "\(counts)")
        #expect(counts[.newer, default: 0] + counts[.older, default: 0] > counts[.unknown, default: 0], "\(counts)")
    }
}
