import Foundation
import Holdfast
import HoldfastPlatform
import HoldfastTesting
import TestSupport
import Testing

@Suite("Tables in the user's database", .throttled, .needsPython) struct DatabaseTests {
    private struct Crash: Error {}

    private static let origins: [RegionID] = ["us", "eu", "ap"]

    @Test(
        "a database applies each write once and in order, though batches repeat, abort and are killed",
        arguments: Rounds.seeds(2, thorough: 6)
    )
    func applied(seed: UInt64) throws {
        var random = SplitMix64(seed: seed)
        let directory = try TemporaryDirectory()
        let path = directory.appending("database")
        var connection = try DatabaseConnection(path)
        for _ in 1...2 { for statement in AppliedTable.schema { try connection.run(statement) } }
        // No key, so that a write that is applied twice has two rows.
        try connection.run("CREATE TABLE effects (write TEXT)")
        var expected: [String] = []
        // The numbers around the largest signed one show whether unsigned numbers survive.
        let start = seed % 2 == 0 ? 1 : UInt64(Int64.max) - 20
        var next = Dictionary(uniqueKeysWithValues: Self.origins.map { ($0, start) })
        for step in 0..<30 {
            let origin = Self.origins.randomElement(using: &random) ?? "us"
            let first =
                (next[origin] ?? start) - UInt64.random(in: 0...min(5, (next[origin] ?? start) - start), using: &random)
            // Some batches leave a gap, which later writes never fill.
            let gap = UInt64.random(in: 0..<8, using: &random) == 0 ? 2 as UInt64 : 0
            let writes = (0..<UInt64.random(in: 1...9, using: &random)).map {
                OutstandingWrite(origin: origin, incarnation: .max, sequence: first + gap + $0, key: "k", value: "v")
            }
            let known = Set(expected)
            func name(_ write: OutstandingWrite) -> String { "\(write.origin) \(write.sequence)" }
            let new = writes.map(name).filter { !known.contains($0) }
            let (isAborted, isKilled) = (Int.random(in: 0..<4, using: &random) == 0, Bool.random(using: &random))
            try connection.run("BEGIN")
            do {
                let count = try AppliedTable.apply(writes, query: connection.run) { writes in
                    for write in writes { try connection.run("INSERT INTO effects VALUES ('\(name(write))')") }
                    if isAborted, isKilled { throw Crash() }
                    return writes.count
                }
                #expect(count == new.count, "seed \(seed), step \(step)")
                if isAborted { throw Crash() }
                try connection.run("COMMIT")
                expected += new
                next[origin] = max(next[origin] ?? start, (writes.last?.sequence ?? 0) + 1)
            } catch is Crash {
                if isKilled {
                    connection.kill()
                    connection = try DatabaseConnection(path)
                } else {
                    try connection.run("ROLLBACK")
                }
            }
            #expect(
                try connection.run("SELECT write FROM effects ORDER BY rowid") == expected,
                "seed \(seed), step \(step)"
            )
        }
    }

    @Test("a batch reads only the rows near its writes, however many gaps its origin has") func gaps() throws {
        let directory = try TemporaryDirectory()
        let connection = try DatabaseConnection(directory.appending("database"))
        for statement in AppliedTable.schema { try connection.run(statement) }
        var rowsRead = 0
        func query(_ statement: String) throws -> [String] {
            let rows = try connection.run(statement)
            rowsRead += rows.count
            return rows
        }
        func apply(_ sequences: some Sequence<UInt64>, incarnation: UInt64 = 1) throws -> [UInt64] {
            let writes = sequences.map {
                OutstandingWrite(origin: "us", incarnation: incarnation, sequence: $0, key: "k", value: "v")
            }
            return try AppliedTable.apply(writes, query: query) { $0.map(\.sequence) }
        }
        func ranges() throws -> Int? {
            try connection.run("SELECT count(*) || '' FROM holdfast_applied WHERE kind = 0").first.flatMap { Int($0) }
        }
        _ = try apply((1...1000).map { 10 * $0 })
        rowsRead = 0
        #expect(try apply([20_000]) == [20_000])
        #expect(try apply(4999...5011) == Array(4999...5011).filter { $0 % 10 != 0 })
        #expect(try apply(5005...5019) == Array(5012...5019))
        #expect(try apply([5020, 10]).isEmpty == true)
        #expect(try ranges() == 999)
        // The last batch spans half of the ranges.
        #expect(rowsRead < 520)

        // The limits still hold, although most batches do not count the rows.
        _ = try apply((1...UInt64(StoreLimits.seenRangesMax)).map { 30_000 + 2 * $0 })
        #expect(try ranges() == StoreLimits.seenRangesMax)
        let error = #expect(throws: HoldfastError.self) { try apply([11]) }
        #expect(error?.code == .identityBelowFloor)
        try connection.run("DELETE FROM holdfast_applied WHERE kind = 0 AND first > 30100")
        for incarnation in 2...17 as ClosedRange<UInt64> { _ = try apply([1], incarnation: incarnation) }
        #expect(try ranges() == StoreLimits.seenIncarnationsMax)
    }

    @Test("a database refuses a sender with an older epoch, and changes nothing") func epochs() throws {
        let directory = try TemporaryDirectory()
        let connection = try DatabaseConnection(directory.appending("database"))
        for statement in AppliedTable.schema { try connection.run(statement) }
        func apply(_ sequence: UInt64, _ epoch: UInt64?) throws -> Int {
            let write = OutstandingWrite(origin: "us", incarnation: 1, sequence: sequence, key: "k", value: "v")
            return try AppliedTable.apply([write], epoch: epoch, query: connection.run) { $0.count }
        }
        #expect(try apply(1, 3) == 1)
        let error = #expect(throws: HoldfastError.self) { try apply(2, 2) }
        #expect((error?.code, error?.count) == (.staleEpoch, 3))
        #expect(try apply(2, 3) == 1)
        #expect(try apply(2, 4) == 0)
        #expect(throws: HoldfastError.self) { try apply(3, 3) }
        #expect(try apply(3, nil) == 1)
    }

    @Test(
        "every committed write of an outbox is queued once and in order, though the relay is interrupted anywhere",
        arguments: 0..<4 as Range<UInt64>
    )
    func outbox(seed: UInt64) async throws {
        var random = SplitMix64(seed: seed)
        let directory = try TemporaryDirectory()
        let connection = try DatabaseConnection(directory.appending("database"))
        let controller = try await RegionFailoverController.create(
            at: directory.appending("store"),
            configuration: FailoverConfiguration(local: "us", regions: ["us", "eu", "ap"]),
            options: .testing()
        )
        for _ in 1...2 { for statement in OutboxTable.schema { try connection.run(statement) } }
        var committed: [[UInt8]] = []
        for round in 0..<12 {
            for _ in 0..<Int.random(in: 0...4, using: &random) {
                try connection.run("BEGIN")
                let values = (0..<Int.random(in: 1...3, using: &random)).map { _ in
                    (0..<Int.random(in: 0...9, using: &random)).map { _ in UInt8.random(in: 0...255, using: &random) }
                }
                for value in values {
                    for statement in try OutboxTable.insertion(key: [UInt8(round), 0xFF], value: value) {
                        try connection.run(statement)
                    }
                }
                let isCommitted = Int.random(in: 0..<4, using: &random) > 0
                try connection.run(isCommitted ? "COMMIT" : "ROLLBACK")
                if isCommitted { committed += values }
            }
            // Interrupt the relay at one of its statements, or not at all.
            let statements = Lock(Int.random(in: 0...5, using: &random))
            _ = try? await OutboxTable.relay(
                from: "us",
                query: { statement in
                    let left = statements.withLock { left in
                        left -= 1
                        return left
                    }
                    guard left != 0 else { throw Crash() }
                    return try connection.run(statement)
                },
                append: { try await controller.append($0, to: ["eu", "ap"]) }
            )
        }
        while try await OutboxTable.relay(
            from: "us",
            query: connection.run,
            append: { try await controller.append($0, to: ["eu", "ap"]) }
        ) != nil {}
        for region in ["eu", "ap"] as [RegionID] {
            var queued: [OutstandingWrite] = []
            for try await batch in controller.batches(for: region) {
                queued += batch.entries.map(\.write)
                try await batch.acknowledge()
            }
            #expect(queued.map(\.value) == committed, "seed \(seed)")
            #expect(queued.map(\.sequence) == Array(1...UInt64(committed.count)), "seed \(seed)")
        }
        await controller.close()
    }

    @Test("a relay passes on large writes in parts, and a write above the limit is refused before it is saved")
    func large() async throws {
        let directory = try TemporaryDirectory()
        let connection = try DatabaseConnection(directory.appending("database"))
        for statement in OutboxTable.schema { try connection.run(statement) }
        let sizes = [5 << 20, 1, 1]
        for size in sizes {
            let insertion = try OutboxTable.insertion(key: [1], value: [UInt8](repeating: 7, count: size))
            for statement in insertion { try connection.run(statement) }
        }
        let calls = Lock<[[Int]]>([])
        while try await OutboxTable.relay(
            from: "us",
            query: connection.run,
            append: { writes in calls.withLock { $0.append(writes.map(\.value.count)) } }
        ) != nil {}
        #expect(calls.withLock { $0 } == [[5 << 20], [1, 1]])
        let error = #expect(throws: HoldfastError.self) {
            try OutboxTable.insertion(key: [UInt8](repeating: 7, count: OutstandingWrite.keySizeMax + 1), value: [])
        }
        #expect(error?.code == .tooLarge)
    }
}
