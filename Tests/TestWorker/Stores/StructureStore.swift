import Foundation
import Holdfast
import ReplayFormat
import ReplayStore

/// A store with rows in every table: either one leaf page for each table, or trees of up to three levels.
enum StructureStore {
    /// The regions that are read and changed one by one.
    static let watched: [RegionID] = ["eu", "region-09-whose-name-is-long"]
    /// The positions that are read by key.
    static let positions: [UInt64] = [1, 2, 5, 9, 40, 41, 77, 120, 201, 333, 1001, 2501, 4999, 7777]
    private static let time = StoppedClock(wallMilliseconds: 1_000_000)
    private static let options = StoreOptions(acknowledgeReserveBytes: 64 << 10)

    static func make(_ path: String, isLong: Bool) async throws {
        let count = isLong ? 60 : 12
        let others = try (8..<count).map { number in
            try RegionID("region-\(number < 10 ? "0" : "")\(number)-whose-name-is-long")
        }
        let regions = ["us", "eu", "ap"] + others
        var controller = try await RegionFailoverController.create(
            at: path,
            configuration: FailoverConfiguration(local: "us", regions: regions, historyCapacity: 1000),
            options: options,
            time: time
        )
        for region in watched {
            try await controller.setReplaySettings(ReplaySettings(attemptsMax: 3), for: region)
            try await controller.append((1...(isLong ? 200 : 6)).map { odd($0) }, to: region)
        }
        await controller.close()
        // Create the dead letters first, because each keeps its position.
        for region in watched { _ = try await park(region, max: 200, at: path) }
        controller = try await RegionFailoverController.open(at: path, options: options, time: time)
        for region in watched {
            // The identities of one region have a tree of three levels.
            let last: UInt64 = isLong ? region == watched[0] ? 9000 : 300 : 12
            try await controller.append((250..<(250 + last)).map { odd($0) }, to: region)
            _ = try await controller.drain(region, max: Int(last) - (isLong ? 40 : 6))
            for sequence in 1...(isLong ? 60 : 5) as ClosedRange<UInt64> {
                try await controller.append([odd(9000 + sequence)], to: region)
            }
        }
        // Each of these drops adds a record of lost entries.
        try await controller.setLimits(QueueLimits(entriesMax: 2, overflow: .dropOldest), for: "ap")
        for sequence in 1...(isLong ? 120 : 6) as ClosedRange<UInt64> {
            try await controller.append([odd(sequence)], to: "ap")
            // Adjacent ranges are merged, so drain an entry between some of them.
            if sequence % 3 == 0 { _ = try await controller.drain("ap", max: 1) }
        }
        for region in regions.prefix(isLong ? 60 : 2) {
            try await controller.pause(region, reason: "maintenance")
            try await controller.resume(region)
        }
        await controller.close()
    }

    /// A write after a gap in the sequences, so that it is a range of its own.
    private static func odd(_ number: UInt64) -> OutstandingWrite {
        // Every eighth value is so large that it has pages of its own.
        let value = [UInt8](repeating: UInt8(truncatingIfNeeded: number), count: number % 8 == 0 ? 3000 : 5)
        return OutstandingWrite(
            origin: "us",
            incarnation: 1,
            sequence: 2 * number - 1,
            key: Array("key \(number % 10)".utf8),
            value: value
        )
    }

    /// Parks up to `max` entries at the head of a queue, like a replay whose receiver refuses them.
    private static func park(_ region: RegionID, max: UInt64, at path: String) async throws(HoldfastError) -> String {
        let (store, said) = try await ReplayStore.open(path, .existing, options: options) {
            (transaction) throws(HoldfastError) in
            let row = try transaction.queue(region).row
            let end = min(row.nextPosition, row.headPosition + max)
            guard end > row.headPosition else { return "nothing" }
            let entries = ParkedEntries(
                queue: row.number,
                positions: row.headPosition...(end - 1),
                cause: .attempts,
                attempts: 1,
                reason: "refused"
            )
            return "\(try transaction.park(entries, of: region, now: Timestamp(milliseconds: 1_000_000)))"
        }
        await store.close()
        return said
    }

    /// Opens the store's controller, and calls `body` with it.
    private static func control(
        _ path: String,
        _ body: (RegionFailoverController) async throws(HoldfastError) -> String
    ) async throws(HoldfastError) -> String {
        let controller = try await RegionFailoverController.open(at: path, options: options, time: time)
        do throws(HoldfastError) {
            let said = try await body(controller)
            let isContained = try await controller.statistics().contains { $0.lost > 0 }
            await controller.close()
            guard !isContained else { throw HoldfastError(code: .damaged, message: "contained") }
            return said
        } catch {
            await controller.close()
            throw error
        }
    }

    typealias Change = (name: String, body: @Sendable (String) async throws(HoldfastError) -> String)

    /// The changes that a service makes, one after another, each of which opens the store again, and their results.
    ///
    /// Each change is one transaction, so a change that is refused must leave the store as it was.
    static let changes: [Change] = [
        [("open", open)], each(of: watched, "append again", appendAgain),
        each(of: watched + ["ap"], "append", appendNew),
        each(of: watched, "acknowledge", acknowledge), each(of: watched, "drain", drain),
        each(of: watched, "park", parkSome), each(of: watched, "retry", retry),
        each(of: watched + ["ap"], "pause", pause),
    ].flatMap { (changes: [Change]) in changes }

    private static func open(_ path: String) async throws(HoldfastError) -> String {
        try await control(path) { _ in "" }
    }

    private static func parkSome(_ region: RegionID, _ path: String) async throws(HoldfastError) -> String {
        try await park(region, max: 5, at: path)
    }

    private static func each(
        of regions: [RegionID],
        _ name: String,
        _ body: @escaping @Sendable (RegionID, String) async throws(HoldfastError) -> String
    ) -> [Change] {
        regions.map { region in
            ("\(name) \(region)", { (path) async throws(HoldfastError) in try await body(region, path) })
        }
    }

    private static func appendAgain(_ region: RegionID, _ path: String) async throws(HoldfastError) -> String {
        try await control(path) { (controller) throws(HoldfastError) in
            let known = [1, 2, 3, 5, 250, 251, 256, 260, 9001, 9002, 9005].map { odd($0) }
            let receipt = try await controller.append(known, to: region)
            return "\(receipt.positions) \(receipt.duplicates)"
        }
    }

    private static func appendNew(_ region: RegionID, _ path: String) async throws(HoldfastError) -> String {
        try await control(path) { (controller) throws(HoldfastError) in
            let receipt = try await controller.append([odd(20_001), odd(20_002)], to: region)
            return "\(receipt.positions) \(receipt.duplicates) \(receipt.dropped)"
        }
    }

    private static func acknowledge(_ region: RegionID, _ path: String) async throws(HoldfastError) -> String {
        try await control(path) { (controller) throws(HoldfastError) in
            let head = try await controller.statistics().first { $0.region == region }?.headPosition ?? 0
            try await controller.acknowledge(region, through: head)
            return "\(head)"
        }
    }

    private static func drain(_ region: RegionID, _ path: String) async throws(HoldfastError) -> String {
        try await control(path) { (controller) throws(HoldfastError) in
            "\(try await controller.drain(region, max: 3).entries.map(\.write))"
        }
    }

    private static func retry(_ region: RegionID, _ path: String) async throws(HoldfastError) -> String {
        try await control(path) { (controller) throws(HoldfastError) in
            "\(try await controller.retryDeadLetters(region, force: true))"
        }
    }

    private static func pause(_ region: RegionID, _ path: String) async throws(HoldfastError) -> String {
        try await control(path) { (controller) throws(HoldfastError) in
            try await controller.pause(region, reason: "again")
            return "\(try await controller.statistics().count)"
        }
    }
}
