import Foundation
import Holdfast
import RaftApply

/// A member as a process. Each command is a line on its standard input, and has a line as its answer:
///
/// | command | effect |
/// |---|---|
/// | `write FIRST LAST` | appends the writes with these numbers, 64 at once; each that was acknowledged gets a line in `DIR/acknowledged` |
/// | `digest` | proposes a digest, and tells its index |
/// | `state INDEX` | tells the digest at this index, and the number of writes in the queue |
/// | `numbers` | writes the numbers of the writes in the queue into `DIR/numbers` |
/// | `leads` | tells whether this member leads |
/// | `resign` | lets another member lead |
struct Node {
    private let directory: String
    private let id: UInt32
    private let port: UInt32
    private let relay: UInt32

    init(_ directory: String, id: UInt32, port: UInt32, relay: UInt32) {
        (self.directory, self.id, self.port, self.relay) = (directory, id, port, relay)
    }

    func run() async throws {
        let plug = try await Member.open(directory, id)
        let member = Member(directory, id, plug, port: port, relay: relay, snapshotEvery: 500)
        say("started at \(plug.replica.stateMachine.applied.index)")
        while let line = await Self.nextLine() {
            let words = line.split(separator: " ").map(String.init)
            Task {
                do {
                    say(try await answer(words, member))
                } catch {
                    say("error \(error)")
                }
            }
        }
        await member.stop()
    }

    /// Reads on a thread of its own, because it blocks.
    private static func nextLine() async -> String? {
        await withCheckedContinuation { waiting in
            Thread.detachNewThread { waiting.resume(returning: readLine()) }
        }
    }

    private func answer(_ words: [String], _ member: Member) async throws -> String {
        let controller = member.controller
        switch (words.first, words.dropFirst().compactMap { UInt64($0) }) {
        case ("write", let range) where range.count == 2:
            while member.plug.replica.stateMachine.machine == nil { try await configure(controller) }
            try await write(range[0]...range[1], controller)
            return "write \(range[1])"
        case ("digest", _): return "digest \(try await controller.checkDigest())"
        case ("state", let index) where index.count == 1:
            let count = try await controller.statistics().reduce(0) { $0 + $1.entries }
            let digest = try await member.plug.replica.stateMachine.storedDigests()[index[0]]
            return "state \(digest ?? "none") \(count)"
        case ("numbers", _):
            let entries = try await controller.head(of: "eu", entriesMax: .max, bytesMax: .max, .linearizable)
            let text = entries.map(\.write.keyText).joined(separator: "\n")
            try text.write(toFile: directory + "/numbers", atomically: true, encoding: .utf8)
            return "numbers \(entries.count)"
        case ("leads", _): return "leads \(member.raft.leads)"
        case ("resign", _):
            member.raft.resign()
            return "resign"
        default: return "unknown command"
        }
    }

    private func configure(_ controller: ReplicatedController) async throws {
        do {
            try await controller.configure(Member.configuration)
        } catch {
            // A member that has lost its disk gets the configuration with a snapshot, which can take a while.
            guard Self.isPassing(error) else { throw error }
        }
    }

    /// Appends each write until it is acknowledged.
    private func write(_ numbers: ClosedRange<UInt64>, _ controller: ReplicatedController) async throws {
        let path = directory + "/acknowledged"
        if !FileManager.default.fileExists(atPath: path) {
            _ = FileManager.default.createFile(atPath: path, contents: nil)
        }
        guard let file = FileHandle(forWritingAtPath: path) else { fatalError("'\(path)' cannot be written") }
        try file.seekToEnd()
        try await withThrowingTaskGroup(of: Void.self) { group in
            for caller in 0..<64 as Range<UInt64> {
                group.addTask {
                    for number in stride(from: numbers.lowerBound + caller, through: numbers.upperBound, by: 64) {
                        try await Self.append(number, controller)
                        // One call, so that lines are never mixed. It survives a SIGKILL.
                        try file.write(contentsOf: Data("\(number)\n".utf8))
                    }
                }
            }
            try await group.waitForAll()
        }
    }

    private static func isPassing(_ error: HoldfastError) -> Bool {
        [.outcomeUnknown, .logUnavailable, .sessionExpired, .overloaded].contains(error.code)
    }

    private static func append(_ number: UInt64, _ controller: ReplicatedController) async throws {
        let write = OutstandingWrite(
            origin: "us",
            incarnation: 1,
            sequence: number,
            key: "\(number)",
            value: String(repeating: "v", count: 100)
        )
        while true {
            do {
                try await controller.append([write], to: "eu")
                return
            } catch {
                // The write has a number, so a repeated append queues nothing twice.
                guard Self.isPassing(error) else { throw error }
                try await Task.sleep(for: .milliseconds(20))
            }
        }
    }
}
