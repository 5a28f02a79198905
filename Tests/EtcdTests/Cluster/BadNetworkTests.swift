#if Etcd
import Foundation
import Glibc
import HoldfastPlatform
import HoldfastProcess
import HoldfastTesting
import TestSupport
import Testing

/// A replica process whose memory can be measured.
private struct MeasuredNode {
    let port: UInt16
    let process: ChildProcess

    init(_ name: String, in directory: TemporaryDirectory, _ endpoints: [String]) throws {
        port = try LoopbackPort.free()
        let output = try File(appendingTo: directory.appending("\(name).log"))
        process = try ProcessOwner.start(
            Tool.path("holdfast-node"),
            [directory.appending(name), "--name", name, "--listen", "127.0.0.1:\(port)"]
                + ["--etcd", endpoints.joined(separator: ","), "--snapshot-every", "1000000"],
            standardOutput: output,
            standardError: output
        )
    }

    /// The memory that the process occupies.
    var residentBytes: Int {
        let text = (try? String(contentsOfFile: "/proc/\(process.process)/statm", encoding: .utf8)) ?? ""
        return (text.split(separator: " ").dropFirst().first.flatMap { Int($0) } ?? 0) * 4096
    }
}

@Suite("Replicas behind a bad network", .serialized, .withServers, .integration(needs: "etcd")) struct BadNetworkTests {
    private static let seconds = Rounds.count(10, variable: "HOLDFAST_NETWORK_SECONDS")
    private static let seed = Rounds.seed(1)
    /// The commands for a relay, with those that end the fault.
    private static let faults = [
        (["cut"], []), (["stall"], ["flow"]), (["delay 0.2"], ["delay 0"]), (["down"], ["up"]), (["refuse"], ["up"]),
        (["stall", "cut"], ["flow"]), ([], []),
    ]

    @Test("replicas go on after cuts, stalls and delays of all connections to etcd, and their memory does not grow")
    func faults() async throws {
        var options = EtcdCluster.Options(members: 3)
        // The replicas must not find a way around the relays.
        options.arguments = ["--advertise-client-urls", "http://127.0.0.1:1"]
        let (etcd, directory) = (try await EtcdCluster(options), try TemporaryDirectory())
        let relays = try etcd.endpoints.map { try LoopbackScript.relay(to: UInt16($0.split(separator: ":")[1]) ?? 0) }
        let nodes = try (1...3).map { try MeasuredNode("r\($0)", in: directory, relays.map(\.endpoint)) }
        try await repeated(nodes[0], "/configure", #"{"local":"us","regions":["us","eu"],"suspectAfterMs":3600000}"#)

        var generator = SplitMix64(seed: Self.seed)
        var (rounds, worst, sequence) = (0, Duration.zero, 0)
        var memory: [[Int]] = []
        let end = ContinuousClock.now + .seconds(Self.seconds)
        while ContinuousClock.now < end {
            let chosen = relays.map { ($0, Self.faults.randomElement(using: &generator) ?? ([], [])) }
            for (relay, (begin, _)) in chosen { for command in begin { try relay.tell(command) } }
            // The fault lasts so long.
            try await Task.sleep(for: .milliseconds(Int.random(in: 0...4000, using: &generator)))
            for (relay, (_, end)) in chosen { for command in end { try relay.tell(command) } }

            let whole = ContinuousClock.now
            sequence += 1
            let write = #"{"origin":"us","incarnation":1,"sequence":\#(sequence),"key":"k","value":"v"}"#
            try await repeated(nodes[rounds % 3], "/append?region=eu", write)
            // A replica answers this read after it has applied the write.
            for node in nodes { try await repeated(node, "/state") }
            worst = max(worst, ContinuousClock.now - whole)
            memory.append(nodes.map(\.residentBytes))
            rounds += 1
        }
        let memories = "\(memory.first ?? []) to \(memory.last ?? [])"
        print("\(rounds) rounds, the slowest return took \(worst), memory \(memories)")
        for node in nodes { #expect(try node.process.poll() == nil, "a replica has ended") }
        // Short runs still fill caches.
        if rounds > 100 {
            #expect(worst < .seconds(2))
            for (early, late) in zip(memory[rounds / 4], memory[rounds - 1]) { #expect(late < early + 20 << 20) }
        }
    }

    /// Repeats a request until it succeeds; fails if it does not within a minute.
    private func repeated(_ node: MeasuredNode, _ path: String, _ body: String? = nil) async throws {
        let end = ContinuousClock.now + .seconds(60)
        var answer: Answer?
        while ContinuousClock.now < end {
            answer = await NodeClient.ask(node.port, body == nil ? "GET" : "POST", path, body: body ?? "", seconds: 60)
            if let answer, answer.status == 200 || answer.status == 204 { return }
            try await Task.sleep(for: .milliseconds(20))
        }
        let said = answer.map { String(decoding: $0.body, as: UTF8.self) } ?? "nothing"
        throw NodeCluster.Failure(description: "\(path) never succeeded: \(said)")
    }
}
#endif
