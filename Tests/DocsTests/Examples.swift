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

func leases1(_ directory: String) async throws {
    let configuration = FailoverConfiguration(local: "us", regions: ["us", "eu"])
    let controller = try await RegionFailoverController.openOrCreate(
        at: directory + "/store",
        configuration: configuration
    )
    let lead = LeadKeeper(controller, region: "us")
    let renewing = Task { try await lead.run() }  // Or add it to your ServiceGroup.

    try await lead.write(waitMilliseconds: .max) { epoch in
        // Commit to your own database here.
        try await controller.append(key: "user:7", value: "blue", to: "eu")
        print(epoch)  // 1
    }
    renewing.cancel()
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
    Example(name: "gettingStarted1", file: "Documentation/Library.md", run: gettingStarted1),
    Example(name: "gettingStarted2", file: "Documentation/Library.md", run: gettingStarted2),
    Example(name: "leases1", file: "Documentation/Failover.md", run: leases1),
]
