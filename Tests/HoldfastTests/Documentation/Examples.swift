import Holdfast
import HoldfastTesting

// The Swift examples of the documentation, each as the body of a function. A test holds the texts together.

func readme1(_ directory: String) async throws {
    let controller = try await RegionFailoverController.openOrCreate(
        at: directory + "/store",
        configuration: FailoverConfiguration(local: "us", regions: ["us", "eu", "ap"])
    )

    // Once append returns, the write survives a crash or a power failure.
    try await controller.append(key: "user:7", value: "blue", to: "eu")
    try await controller.append(key: "user:7", value: "blue", to: "ap")

    // Replay what eu has missed. A batch is redelivered until you acknowledge it, even after a restart.
    for try await batch in controller.batches(for: "eu") {
        print(batch.entries.map(\.write.keyText))  // ["user:7"]
        try await batch.acknowledge()
    }
    await controller.close()
}

func gettingStarted1(_ directory: String) async throws {
    let controller = try await RegionFailoverController.openOrCreate(
        at: directory + "/store",
        configuration: FailoverConfiguration(local: "us-east-1", regions: ["us-east-1", "eu-west-1"])
    )
    let receipt = try await controller.append(key: "user:7", value: "Ada", to: "eu-west-1")
    print(receipt.positions)  // 1..<2

    // With a number from your own log, a repeated call queues nothing twice.
    let write = OutstandingWrite(origin: "us-east-1", incarnation: 1, sequence: 42, key: "user:8", value: "Bob")
    try await controller.append([write], to: "eu-west-1")
    let again = try await controller.append([write], to: "eu-west-1")
    print(again.accepted, again.duplicates)  // 0 [0]

    for try await batch in controller.batches(for: "eu-west-1") {
        print(batch.entries.map(\.write.keyText))  // ["user:7", "user:8"]
        try await batch.acknowledge()  // Send the batch to the region before this.
    }
    await controller.close()
}

func gettingStarted2(_ directory: String) async throws {
    let controller = try await RegionFailoverController.openOrCreate(
        at: directory + "/store",
        configuration: FailoverConfiguration(local: "us-east-1", regions: ["us-east-1", "eu-west-1", "ap-south-1"])
    )
    let promotion = try await controller.demoteAndPromote("us-east-1", ifEpoch: 1)
    print(promotion.promoted, promotion.epoch)  // eu-west-1 2

    // The old primary does not know it yet: its epoch is refused.
    do throws(HoldfastError) {
        try await controller.append(key: "user:7", value: "Ada", to: "ap-south-1", ifEpoch: 1)
    } catch {
        print(error.code, error.epoch ?? 0)  // staleEpoch 2
    }

    // The old primary answers again, and has received its queue.
    try await controller.heartbeat("us-east-1")
    try await controller.readmit("us-east-1", ifEpoch: promotion.epoch)
    let role = try controller.role(of: "us-east-1")
    print(role)  // secondary
    await controller.close()
}

func failover1(_ directory: String) async throws {
    let configuration = FailoverConfiguration(local: "eu", firstPrimary: "us", regions: ["us", "eu", "ap"])
    let controller = try await RegionFailoverController.openOrCreate(
        at: directory + "/store",
        configuration: configuration
    )
    print(controller.actingPrimary)  // us
    await controller.close()
}

func exactlyOnce1(_ directory: String) async throws {
    let ledger = try await AppliedLedger.create(at: directory + "/ledger")
    let payment = OutstandingWrite(origin: "us-east-1", incarnation: 1, sequence: 1, key: "account:7", value: "50")

    @Sendable func receive(_ writes: [OutstandingWrite]) async throws -> Int {
        try await ledger.apply(writes) { new, state in
            for write in new {
                let balance = try state.value(for: write.keyText).flatMap { Int($0) } ?? 0
                try state.set(String(balance + (Int(write.valueText) ?? 0)), for: write.keyText)
            }
            return new.count
        }
    }

    let first = try await receive([payment])
    print(first)  // 1
    let again = try await receive([payment])
    print(again)  // 0

    let balance = try await ledger.read { state in try state.value(for: "account:7") }
    print(balance ?? "none")  // 50
    await ledger.close()
}

func exactlyOnce2(_ directory: String) async throws {
    var table: [AppliedRow.Key: UInt64] = [:]
    var total = 0
    var applied = AppliedSet()  // After a restart: AppliedSet(rows).
    let batch = [OutstandingWrite(origin: "us-east-1", incarnation: 1, sequence: 1, key: "account:7", value: "50")]

    for _ in 1...2 {  // The batch comes twice.
        var next = applied
        let new = try next.insert(batch.map(\.identity))
        let changes = next.takeChanges()
        // BEGIN
        for index in new { total += Int(batch[index].valueText) ?? 0 }
        for key in changes.removed { table[key] = nil }  // DELETE
        for row in changes.stored { table[row.key] = row.last }  // INSERT or UPDATE
        // COMMIT
        applied = next  // Only if the commit succeeded.
    }
    print(total, table.count)  // 50 1
}

func leases1(_ directory: String) async throws {
    var configuration = FailoverConfiguration(local: "us", regions: ["us", "eu"])
    configuration.leaseMilliseconds = 1000
    let controller = try await RegionFailoverController.openOrCreate(
        at: directory + "/store",
        configuration: configuration
    )
    let lead = LeadKeeper(controller, region: "us", waitsForBacklog: true)
    let renewing = Task { try await lead.run() }  // Or add it to your ServiceGroup.

    try await lead.write(waitMilliseconds: .max) { epoch in
        // Commit to your own database here.
        try await controller.append(key: "user:7", value: "blue", to: "eu", ifEpoch: epoch)
        print(epoch)  // 1
    }
    renewing.cancel()
    await controller.close()
}

func overload1(_ directory: String) async throws {
    let controller = try await RegionFailoverController.openOrCreate(
        at: directory + "/store",
        configuration: FailoverConfiguration(local: "us-east-1", regions: ["us-east-1", "eu-west-1"])
    )
    let writes = (1...9 as ClosedRange<UInt64>).map { sequence in
        OutstandingWrite(origin: "us-east-1", incarnation: 1, sequence: sequence, key: "user:7", value: "\(sequence)")
    }
    try await controller.append(writes, to: "eu-west-1")

    let limits = QueueLimits(entriesMax: 5, overflow: .dropOldest)
    let estimate = try await controller.dropEstimate(of: limits, for: "eu-west-1")
    print(estimate.entries)  // 4
    try await controller.setLimits(limits, for: "eu-west-1")  // The next append drops them.
    await controller.close()
}

func deadLetters1(_ directory: String) async throws {
    let controller = try await RegionFailoverController.openOrCreate(
        at: directory + "/store",
        configuration: FailoverConfiguration(local: "us-east-1", regions: ["us-east-1", "eu-west-1"])
    )
    let settings = ReplaySettings(backoffBaseMilliseconds: 1, attemptsMax: 3, exhaustion: .park)
    try await controller.setReplaySettings(settings, for: "eu-west-1")
    let write = OutstandingWrite(origin: "us-east-1", incarnation: 1, sequence: 1, key: "user:3", value: "Ada")
    try await controller.append([write], to: "eu-west-1")

    struct Refused: Error {}
    let sink: ReplaySink = { _ in throw Refused() }
    let service = ReplayService(controller, sinks: ["eu-west-1": sink])
    let running = Task { try await service.run() }
    try await controller.wait(for: try await controller.syncPoint(for: "eu-west-1"))
    service.shutDown()
    try await running.value

    for letter in try await controller.deadLetters(for: "eu-west-1") {
        print(letter.position, letter.write.keyText, letter.reason)  // 1 user:3 Refused()
    }
    let retried = try await controller.retryDeadLetters("eu-west-1", .key(Array("user:3".utf8)))
    print(retried)  // 1
    await controller.close()
}

func testing1(_ directory: String) async throws {
    let path = directory + "/store"
    let controller = try await RegionFailoverController.openOrCreate(
        at: path,
        configuration: FailoverConfiguration(local: "us-east-1", regions: ["us-east-1", "eu-west-1"])
    )
    var oracle = ConservationOracle(seed: 1, regions: ["eu-west-1"], windowEntries: 10)

    let call = oracle.issue(100, to: ["eu-west-1"])
    oracle.appended(call, try await controller.append(call.writes, to: call.regions))
    for try await batch in controller.batches(for: "eu-west-1", entriesMax: 10) {
        oracle.received(batch)
        if batch.first > 50 { break }  // The receiver dies.
        oracle.acknowledged(try await batch.acknowledge(), batch)
    }
    await controller.close()

    let violations = try oracle.violations(storeAt: path)
    print(violations.count)  // 0
}

/// Every example, with the file that it stands in.
let examples: [Example] = [
    Example(name: "readme1", file: "README.md", run: readme1),
    Example(name: "readme2", file: "README.md", source: "ReplicationExamples.swift", run: readme2),
    Example(name: "gettingStarted1", file: "Documentation/GettingStarted.md", run: gettingStarted1),
    Example(name: "gettingStarted2", file: "Documentation/GettingStarted.md", run: gettingStarted2),
    Example(name: "failover1", file: "Documentation/Failover.md", run: failover1),
    Example(name: "leases1", file: "Documentation/Leases.md", run: leases1),
    Example(name: "overload1", file: "Documentation/Overload.md", run: overload1),
    Example(name: "deadLetters1", file: "Documentation/DeadLetters.md", run: deadLetters1),
    Example(name: "testing1", file: "Documentation/Testing.md", run: testing1),
    Example(name: "exactlyOnce1", file: "Documentation/ExactlyOnce.md", run: exactlyOnce1),
    Example(name: "exactlyOnce2", file: "Documentation/ExactlyOnce.md", run: exactlyOnce2),
]
