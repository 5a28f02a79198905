import Foundation
import Holdfast
import HoldfastPlatform
import HoldfastTesting
import TestSupport
import Testing

@Suite("The subcommands for a write-ahead log", .timeout(minutes: 20), .throttled, .needsPython)
struct ReplicationTests {
    private func run(_ command: String, _ d: WALDeployment) async throws -> Tool.Outcome {
        try await Tool.runBeside(command.split(separator: " ").map { $0 == "STORE" ? d.path : String($0) })
    }

    private func states(_ d: WALDeployment) async throws -> [String?] {
        try await run("replication status STORE", d).lines.map { try object($0)?["database"] as? String }
    }

    @Test("R8: a database is fit to be copied only if it is not marked, and has applied the head") func source()
        async throws
    {
        try await WALDeployment.run { d in
            d.ap.faults.withLock { $0.isUnreachable = true }
            try await d.us.submit("a")
            try await d.eu.restore()
            try await d.eu.expectSoon { try await d.marked == ["eu"] }
            #expect(try await states(d) == ["ok", "needsResync", "ok"])
            let behind = try await run("replication check-source STORE ap --within 0s", d)
            #expect(behind.status == 1 && behind.errorOutput.contains("has not reached 2"))
            let marked = try await run("replication check-source STORE eu", d)
            #expect(marked.status == 1 && marked.errorOutput.contains("has no replicated data"))
            #expect(try await run("replication check-source STORE us --within 10m", d).status == 0)
            let doctor = try await run("doctor STORE", d)
            #expect(
                doctor.status == 1 && doctor.lines.contains { $0.contains("region eu") && $0.contains("check-source") }
            )
        }
    }

    @Test("a difference fails verify, doctor and check-source, and so does a region that is stuck") func rows()
        async throws
    {
        try await WALDeployment.run { d in
            _ = try await d.verify()
            #expect(try await run("replication verify STORE --within 10m", d).status == 0)
            try d.eu.sql.run("INSERT INTO items VALUES ('a', 1)")
            for command in [
                "replication verify STORE --within 10m", "doctor STORE", "replication check-source STORE eu",
            ] {
                let outcome = try await run(command + " --format table", d)
                #expect(outcome.status == 1 && (outcome.output + outcome.errorOutput).contains("'items'"), "\(outcome)")
            }
            let rows = try await run("replication status STORE", d).lines.map { try object($0)?["rows"] as? String }
            #expect(rows == ["equal", "different", "equal"])
            #expect(try await run("replication status STORE", d).output.contains("lastPassAgeMs"))
            #expect(try await run("replication check-source STORE eu --allow-different", d).status == 0)
            try await d.us.submit("a", "INSERT INTO items VALUES ('a', 1)")
            try await until { try await d.controller.statistics().contains { $0.attempts > 1 } }
            #expect(
                try await run("doctor STORE", d).lines.contains { $0.contains(#""fail""#) && $0.contains("is stuck") }
            )
            try await d.closeStore()
            #expect(try await run("replication verify STORE", d).status == 75)
            #expect(try await run("compact STORE --to \(d.path)2", d).status == 0)
            #expect(try await run("replication status \(d.path)2", d).output.contains("different"))
            #expect(try await run("check STORE --level full", d).status == 0)
        }
    }

    @Test("verify does not succeed while it skips a table") func skippedTable() async throws {
        try await WALDeployment.run { d in
            try await d.us.submit("a", "CREATE VIRTUAL TABLE notes USING fts5(text)")
            let outcome = try await run("replication verify STORE --within 10m", d)
            #expect(outcome.status == 75 && outcome.errorOutput.contains("not all tables"), "\(outcome)")
            try await d.us.submit("b", "DROP TABLE notes")
            #expect(try await run("replication verify STORE --within 10m", d).status == 0)
        }
    }

    @Test("an operator can reset the log, and let the reset finish without a region") func reset() async throws {
        try await WALDeployment.run { d in
            d.eu.faults.withLock { $0.isUnreachable = true }
            let log = try await d.wal.id
            #expect(try await run("replication reset STORE", d).status == 0)
            #expect(try await d.wal.id == log)
            #expect(try await run("replication reset STORE --yes", d).status == 0)
            try await d.us.expectSoon { try await d.controller.health().awaitedRegions == ["eu"] }
            #expect(try await states(d) == ["claimed", "awaited", "claimed"])
            #expect(try await run("doctor STORE", d).output.contains("holdfast replication skip"))
            #expect(try await run("replication skip STORE eu", d).status == 0)
            #expect(try await d.wal.head == nil)
            #expect(try await run("replication skip STORE eu --yes", d).status == 0)
            #expect(try await states(d) == ["ok", "needsResync", "ok"])
        }
    }

    @Test("the log cannot be stopped while a region lacks entries, and deliveries stay out of the history") func stop()
        async throws
    {
        try await WALDeployment.run { d in
            d.eu.faults.withLock { $0.isUnreachable = true }
            try await d.us.submit("a")
            let refused = try await run("replication stop STORE --yes", d)
            #expect(
                refused.status == 1 && refused.errorOutput.contains("holdfast replication reset"),
                "\(refused.errorOutput)"
            )
            #expect(try await run("replication check-source STORE us --within 10m", d).status == 0)
            let history = try await run("history STORE", d)
            #expect(history.status == 0 && !history.output.contains("replayed"), "\(history.errorOutput)")
        }
    }

    @Test("a compacted store keeps its log, and a loaded or recovered one resets it") func copies() async throws {
        try await WALDeployment.run { d in
            d.eu.faults.withLock { $0.isUnreachable = true }
            try await d.us.submit("a")
            try await d.closeStore()
            let dump = try await run("dump STORE", d).output
            for (subcommand, isStale) in [("compact", false), ("recover", true), ("load", true)] {
                let path = d.directory.appending(subcommand)
                let made = try await beside {
                    try Tool.run(
                        subcommand == "load" ? [subcommand, path] : [subcommand, d.path, "--to", path],
                        input: dump
                    )
                }
                #expect(made.status == 0, "\(subcommand): \(made.errorOutput)")
                let wal = try StoreReader.open(path).withSnapshot { (view) throws(HoldfastError) in try view.wal() }
                #expect(wal?.isStale == isStale, "\(subcommand)")
                #expect(try await Tool.runBeside(["check", path, "--level", "full"]).status == 0, "\(subcommand)")
            }
        }
    }
}
