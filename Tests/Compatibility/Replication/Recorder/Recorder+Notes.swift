import Holdfast
import Synchronization

@testable import RaftApply
@testable import ReplayStore

extension Recorder {
    /// Records the notes that a running plug proposes, because releases do not expose their encoder.
    func recordNotes() async throws {
        var options = ReplicaOptions(name: "n1")
        options.maintenanceMilliseconds = 100
        let plug = RaftPlug(try await .open(at: "notes", cluster: Self.cluster), options: options)
        let (entries, continuation) = AsyncStream<[UInt8]>.makeStream()
        let lastIndex = Mutex<UInt64>(0)
        plug.connect { entry in
            lastIndex.withLock { index in
                index += 1
                plug.apply(entry, at: index)
                continuation.yield(entry)
            }
        }
        let engine = plug.replica.engine
        _ = try await engine.barrier()
        try await engine.report(Self.completeReport)
        try await engine.report(MemberReport(member: "removed", syncedIndex: 1))
        try await engine.forget(member: "removed")

        // The second claim is a renewal. Omit the plug's own reports, which describe the recording machine.
        var wanted = ["read": 1, "report": 2, "forget": 1, "lead": 2]
        for await entry in entries where entry.first == 0 {
            let words = String(decoding: entry, as: UTF8.self).split(separator: "\"").map(String.init)
            guard let count = wanted[words[1]], !words.contains(options.name) else { continue }
            try await add(note: entry)
            wanted[words[1]] = count > 1 ? count - 1 : nil
            if wanted.isEmpty { break }
        }
        await plug.close()
    }

    /// A report in which every property has a value.
    private static var completeReport: MemberReport {
        var health = MemberHealth(wallMs: 10, isCatchingUp: true, heldIndex: 11, snapshotFailure: "timed out")
        health.disk.pendingMs = 12
        health.disk.slowOperations = 13
        health.disk.slowMs = 14
        health.disk.calmMs = 15
        health.log = [LogGrowth.Span(index: 16, entries: 17, bytes: 18)]
        health.pendingMs = 19
        health.hasLostCommands = false
        health.firstSessionIndex = 1_000_000
        health.isLeading = true
        health.leaseRequestAges = ["eu": 20]
        var report = MemberReport(
            member: "complete",
            syncedIndex: 1,
            digestIndex: 2,
            digest: "ab",
            at: 3,
            missingSnapshot: 4
        )
        report.version = 5
        report.space = ReplicaSpace(free: 6000, total: 8000, liveBytes: 100, queueBytes: 50)
        report.space?.location = "'/var/lib/holdfast/replica' on the machine r1"
        report.health = health
        return report
    }
}
