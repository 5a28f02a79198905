import Foundation

/// An error of the benchmark, as text for the user.
struct BenchError: Error, CustomStringConvertible {
    let description: String

    init(_ description: String) { self.description = description }
}

/// Runs the same work on every contestant, in turns.
///
/// In each round, every contestant has one turn, in an order that depends on the seed. So other load on the machine
/// affects all of them. The records are read back and compared in order, also after the store was closed and opened
/// again.
struct Runner {
    var directory: String
    var rounds: Int
    var seed: UInt64
    /// Parts of the names of the contestants; empty for all.
    var peers: [String]
    /// Whether to sync the file system before each turn, so that the turn does not wait for data of the previous one.
    var settles: Bool
    /// Takes turns with another run; nil if there is none.
    var turns = Turns(ProcessInfo.processInfo.environment["HOLDFAST_BENCH_TURNS"])
    var tell: (String) -> Void

    private func entrants(_ work: Work) -> [any Contestant] {
        var all: [any Contestant] = [HoldfastContestant(level: 0), HoldfastContestant(level: 1)]
        all += PeerKind.all.map { PeerContestant($0) }
        #if GRDB
        all.append(GRDBContestant())
        #endif
        return all.filter { contestant in
            work.includes(contestant.name) && (peers.isEmpty || peers.contains { contestant.name.contains($0) })
        }
    }

    /// One contestant with its directory.
    private struct Seat {
        var contestant: any Contestant
        var path: String
        var figures: Figures
        /// The sum of all appended records.
        var expected = RecordSum()
        /// The sum of the records that were read and acknowledged.
        var taken = RecordSum()
    }

    /// Runs one kind of work; a second result is the disk space after it, for work where that is of interest.
    func run(_ work: Work) async throws -> [WorkResult] {
        var random = SplitMix64(seed: seed)
        var seats: [Seat] = []
        for contestant in entrants(work) {
            let path = "\(directory)/\(work.name)-\(contestant.name)"
            try FileManager.default.createDirectory(atPath: path, withIntermediateDirectories: false)
            seats.append(Seat(contestant: contestant, path: path, figures: Figures(name: contestant.name)))
        }
        defer { for seat in seats { try? FileManager.default.removeItem(atPath: seat.path) } }
        if case .open = work.job { return [try await measureOpening(work, seats, &random)] }

        let records = Records(work.kind, valueSize: work.valueSize, count: work.entries, seed: seed)
        for index in seats.indices {
            try await seats[index].contestant.open(seats[index].path)
            try await fillOnce(work, records, &seats[index])
        }
        if case .disk = work.job { return [try await measureDisk(work, records, &seats)] }
        let rounds = rounds * work.repeats
        // The first round is not counted, because it creates files and fills caches.
        for round in 0...rounds {
            var costs = seats.map { _ in Cost(entries: records.count, nanoseconds: 0, cpuNanoseconds: 0) }
            for part in (0..<records.count).parts(of: records.count / work.turns) {
                for index in seats.indices.shuffled(using: &random) {
                    tell("\(work.name), round \(round) of \(rounds): \(seats[index].contestant.name)")
                    turns?.next()
                    if settles { System.sync(directory) }
                    costs[index].add(try await turn(work, records, part, &seats[index]))
                }
            }
            for index in seats.indices where round > 0 { Self.note(costs[index], work, &seats[index].figures) }
        }
        let result = WorkResult(work: work, rounds: rounds, figures: seats.map(\.figures))
        if let disk = work.disk { return [result, try await measureDisk(disk, records, &seats)] }
        for index in seats.indices { try await verifyAgain(work, &seats[index]) }
        return [result]
    }

    private static func note(_ cost: Cost, _ work: Work, _ figures: inout Figures) {
        let seconds = Double(cost.nanoseconds) / 1e9
        let cpuSeconds = Double(cost.cpuNanoseconds) / 1e9
        figures.entries = cost.entries
        figures.seconds.append(seconds)
        figures.cpuSeconds.append(cpuSeconds)
        if let counts = cost.counts?.each(of: cost.entries, batches: work.batches) {
            figures.counts = figures.counts?.least(counts) ?? counts
        }
        switch work.job {
        case .acknowledge, .apply: figures.values.append(Double(cost.entries) / cpuSeconds)
        case .open: figures.values.append(1 / seconds)
        case .compact: figures.values.append(seconds * 1000)
        default: figures.values.append(Double(cost.entries) / seconds)
        }
    }

    // MARK: Turns

    /// Appends the entries that the store must have before the first turn.
    private func fillOnce(_ work: Work, _ records: Records, _ seat: inout Seat) async throws {
        switch work.job {
        case .drain: try await fill(records, records.count, &seat)
        case .service:
            // A store creates its journal only after more small transactions than a few acknowledgements make.
            _ = try await seat.contestant.append(records, 0..<20, batch: 1)
            seat.expected.add(records, 0..<20, first: 1)
        case .disk:
            _ = try await seat.contestant.append(records, 0..<records.count, batch: Work.group)
            seat.expected.add(records, 0..<records.count, first: 1)
        default: try await fill(records, work.pending, &seat)
        }
    }

    /// Appends `count` records in large calls, without measuring.
    private func fill(_ records: Records, _ count: Int, _ seat: inout Seat) async throws {
        let batch = max(Work.group, min(65_536, (32 << 20) / (records.payloadBytes / records.count)))
        for start in stride(from: 0, to: count, by: records.count) {
            let range = 0..<min(records.count, count - start)
            _ = try await seat.contestant.append(records, range, batch: batch)
            seat.expected.add(records, range, first: seat.expected.last + 1)
        }
    }

    /// Runs the work with `all` of the records that are for this turn.
    private func turn(
        _ work: Work,
        _ records: Records,
        _ all: Range<Int>,
        _ seat: inout Seat
    ) async throws -> Cost {
        let contestant = seat.contestant
        switch work.job {
        case .append(let batch):
            seat.expected.add(records, all, first: seat.expected.last + 1)
            let cost = try await contestant.append(records, all, batch: batch)
            if work.pending > 0 {
                _ = try await contestant.replay(leaving: work.pending, batch: 4096, into: &seat.taken)
            }
            return cost
        case .callers(let count):
            seat.expected.add(records, all, first: seat.expected.last + 1)
            return try await contestant.append(records, all, callers: count)
        case .tasks(let count, let processors):
            // A service has usually had single callers before its load rises. Without them, Holdfast would still expect
            // the tasks of the previous turn, and the turn would not show whether it notices new ones.
            seat.expected.add(records, 0..<8, first: seat.expected.last + 1)
            _ = try await contestant.append(records, 0..<8, batch: 1)
            seat.expected.add(records, all, first: seat.expected.last + 1)
            return try await processors.run { try await contestant.append(records, all, tasks: count) }
        case .drain:
            var sum = RecordSum()
            let cost = try await contestant.read(max: Int.max, into: &sum)
            try check(sum, seat.expected, work, contestant)
            return cost
        case .replay:
            try await fill(records, records.count, &seat)
            return try await contestant.replay(leaving: work.pending, batch: Work.group, into: &seat.taken)
        case .acknowledge(let batch):
            try await fill(records, records.count, &seat)
            return try await contestant.acknowledge(batch: batch)
        case .apply(let batch): return try await contestant.apply(records, batch: batch, at: seat.path + "/replicas")
        case .snapshot(let batch):
            return try await own(contestant).snapshot(records, batch: batch, at: seat.path + "-replicas")
        case .service:
            try await fill(records, records.count, &seat)
            return try await own(contestant).deliver()
        case .fanOut(let tasks, let batch):
            return try await own(contestant).fanOut(records, tasks: tasks, batch: batch, at: seat.path + "-fan-out")
        case .churn:
            var cost = Cost(entries: records.count, nanoseconds: 0, cpuNanoseconds: 0)
            for part in all.parts(of: Work.group) {
                seat.expected.add(records, part, first: seat.expected.last + 1)
                cost.add(try await contestant.append(records, part, batch: Work.group))
                cost.add(try await contestant.replay(leaving: work.pending, batch: Work.group, into: &seat.taken))
            }
            return cost
        case .compact:
            try await fill(records, records.count, &seat)
            _ = try await contestant.replay(leaving: work.pending, batch: 4096, into: &seat.taken)
            return try await contestant.compact(seat.path)
        case .disk, .open: preconditionFailure("\(work.name) has no turns")
        }
    }

    private func own(_ contestant: any Contestant) throws -> HoldfastContestant {
        guard let own = contestant as? HoldfastContestant else {
            throw BenchError("\(contestant.name) has no such work")
        }
        return own
    }

    // MARK: Verifying

    private func check(
        _ sum: RecordSum,
        _ expected: RecordSum,
        _ work: Work,
        _ contestant: any Contestant
    ) throws {
        // Concurrent callers append in any order, so compare everything except the order.
        let isSame: Bool
        switch work.job {
        case .callers, .tasks:
            isSame = sum.count == expected.count && sum.last == expected.last && sum.set == expected.set
        default: isSame = sum == expected
        }
        guard isSame else {
            throw BenchError(
                "\(work.name): \(contestant.name) returned \(sum.count) records up to position \(sum.last) instead of "
                    + "\(expected.count) up to \(expected.last), or records with other bytes"
            )
        }
    }

    /// Closes the store, opens it again, and compares what is in it.
    private func verifyAgain(_ work: Work, _ seat: inout Seat) async throws {
        tell("\(work.name): reading back from \(seat.contestant.name)")
        await seat.contestant.close()
        try await seat.contestant.open(seat.path)
        var sum = seat.taken
        if sum.count > 0 {
            _ = try await seat.contestant.replay(leaving: 0, batch: 4096, into: &sum)
        } else {
            _ = try await seat.contestant.read(max: Int.max, into: &sum)
        }
        switch work.job {
        // This work acknowledges the entries without looking at them.
        case .acknowledge, .service: seat.expected = RecordSum()
        default: break
        }
        try check(sum, seat.expected, work, seat.contestant)
        await seat.contestant.close()
        try? FileManager.default.removeItem(atPath: seat.path)
    }

    // MARK: Work without turns

    private func measureDisk(_ work: Work, _ records: Records, _ seats: inout [Seat]) async throws -> WorkResult {
        for index in seats.indices {
            tell("\(work.name): \(seats[index].contestant.name)")
            await seats[index].contestant.close()
            guard let bytes = System.diskBytes(below: seats[index].path) else {
                throw BenchError("\(work.name): cannot tell how large \(seats[index].path) is")
            }
            let pending = work.pending > 0 ? work.pending : records.count
            let payload = Double(records.payloadBytes) / Double(records.count) * Double(pending)
            seats[index].figures = Figures(name: seats[index].contestant.name, values: [Double(bytes) / payload])
            seats[index].figures.entries = pending
            try await verifyAgain(work, &seats[index])
        }
        let payload = Figures(name: Goal.payload, values: [1])
        return WorkResult(work: work, rounds: 1, figures: seats.map(\.figures) + [payload])
    }

    private func measureOpening(
        _ work: Work,
        _ seats: [Seat],
        _ random: inout SplitMix64
    ) async throws -> WorkResult {
        let records = Records(work.kind, valueSize: work.valueSize, count: min(work.pending, 65_536), seed: seed)
        var seats = seats
        for name in WorkResult.ours {
            guard let own = entrants(work).first(where: { $0.name == name }) else { continue }
            let path = "\(directory)/\(work.name)-empty-\(name)"
            try FileManager.default.createDirectory(atPath: path, withIntermediateDirectories: false)
            let figures = Figures(name: "\(Goal.ownEmpty) \(name)")
            seats.append(Seat(contestant: own, path: path, figures: figures))
        }
        for index in seats.indices {
            tell("\(work.name): filling \(seats[index].figures.name)")
            try await seats[index].contestant.open(seats[index].path)
            if !seats[index].figures.name.hasPrefix(Goal.ownEmpty) {
                try await fill(records, work.pending, &seats[index])
            } else {
                // Append one entry and acknowledge it, so that the store was used but has nothing pending.
                _ = try await seats[index].contestant.append(records, 0..<1, batch: 1)
                _ = try await seats[index].contestant.acknowledge(batch: 1)
            }
            await seats[index].contestant.close()
        }
        for round in 0...rounds {
            for index in seats.indices.shuffled(using: &random) {
                let (contestant, path) = (seats[index].contestant, seats[index].path)
                tell("\(work.name), round \(round) of \(rounds): \(seats[index].figures.name)")
                turns?.next()
                if settles { System.sync(directory) }
                var expected = RecordSum()
                if seats[index].expected.count > 0 { expected.add(records, 0..<Work.group, first: 1) }
                var sum = RecordSum()
                let cost = try await Cost.of(expected.count) {
                    try await contestant.open(path)
                    _ = try await contestant.read(max: Work.group, into: &sum)
                }
                await contestant.close()
                try check(sum, expected, work, contestant)
                if round > 0 { Self.note(cost, work, &seats[index].figures) }
            }
        }
        for seat in seats { try? FileManager.default.removeItem(atPath: seat.path) }
        return WorkResult(work: work, rounds: rounds, figures: seats.map(\.figures))
    }
}
