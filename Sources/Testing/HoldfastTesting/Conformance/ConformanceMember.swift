internal import Holdfast
internal import RaftApply
internal import ReplayStore

/// The workload of the log and plug conformance suites, which appends writes to one queue through a real controller.
enum ConformanceWrites {
    static let region: RegionID = "eu"
    static let cluster: [UInt8] = Array("conformance".utf8)

    /// The timeout of a test case, which is generous because the engine can be slow on a busy machine.
    static let secondsMax = 240

    /// Returns the options for a replica whose proposals time out after half of the test case's timeout, `secondsMax`.
    static func options(_ name: String, secondsMax: Int) -> ReplicaOptions {
        var options = ReplicaOptions(name: name)
        options.maintenanceMilliseconds = 50
        options.proposalMilliseconds = Int64(secondsMax) * 500
        options.logger = .silent
        return options
    }

    static func open(_ path: String, cluster: [UInt8] = cluster) async throws -> FailoverStateMachine {
        // Limit each store's memory map to 1 GiB, because many cases can run at once and share one address space.
        let options = StoreOptions(acknowledgeReserveBytes: 64 << 10, mapSizeBytes: 1 << 30, logger: .silent)
        return try await FailoverStateMachine.open(at: path, cluster: cluster, options: options)
    }

    static func configure(_ controller: ReplicatedController) async throws {
        // The timeout is long enough that no region is suspected on a slow machine.
        let configuration = FailoverConfiguration(
            local: "us",
            regions: ["us", region],
            suspectAfterMilliseconds: 3_600_000
        )
        try await controller.configure(configuration)
    }

    /// Appends one write for each of `numbers`, with that number as its key, using a separate `append` call for each.
    static func append(_ numbers: ClosedRange<Int>, to controller: ReplicatedController) async throws {
        for number in numbers {
            let write = OutstandingWrite(
                origin: "us",
                incarnation: 1,
                sequence: UInt64(number),
                key: "\(number)",
                value: "value \(number)"
            )
            try await controller.append([write], to: region)
        }
    }

    /// Throws unless the queue has exactly one write for each of `numbers`, in any order.
    ///
    /// `who` names the replica in the failure message. `mayRepeat` selects the writes that can be in the log twice.
    static func check(
        _ controller: ReplicatedController,
        has numbers: ClosedRange<Int>,
        _ who: String,
        mayRepeat: (Int) -> Bool = { _ in false }
    ) async throws {
        let entries = try await controller.head(of: region, entriesMax: .max, bytesMax: .max, .linearizable)
        var seen: Set<Int> = []
        let found = entries.compactMap { Int($0.write.keyText) }.filter { seen.insert($0).inserted || !mayRepeat($0) }
        let missing = Set(numbers).subtracting(found)
        try require(missing.isEmpty, "\(who) has lost the writes \(missing.sorted())")
        try require(found.count, is: numbers.count, "\(who)'s number of writes")
    }

    /// Throws unless all members have the same state at the same log index.
    static func compare(_ controllers: [ReplicatedController]) async throws {
        let index = try await controllers[0].checkDigest()
        var digests: Set<String> = []
        for controller in controllers {
            try await controller.replica.wait(for: .linearizable)
            digests.insert(try await controller.replica.stateMachine.storedDigests()[index] ?? "none")
        }
        try require(digests.count == 1 && !digests.contains("none"), "the members' states differ: \(digests.sorted())")
    }
}

/// Runs the body of a test case, and cancels it and throws if it has not finished after `seconds`.
func within(_ seconds: Int, _ body: @escaping @Sendable () async throws -> Void) async throws {
    try await withThrowingTaskGroup(of: Void.self) { group in
        group.addTask { try await body() }
        group.addTask {
            try await Task.sleep(for: .seconds(seconds))
            throw ConformanceFailure(
                "a call did not return within \(seconds) s: is it waiting for an entry that never comes?"
            )
        }
        defer { group.cancelAll() }
        try await group.next()
    }
}
