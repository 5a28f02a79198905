import FoundationEssentials
import HoldfastTesting
import RaftApply
import ReplayStore

@testable import TestSupport

extension StateMachineConformance {
    // MARK: Snapshots

    var snapshots: [ConformanceCase] {
        [
            ConformanceCase(.snapshots, "a snapshot has the state, its index and its term") {
                let log = randomLog(31)
                try await withSnapshot(of: log.entries) { (path, manifest) in
                    let digest = try await digest(of: log.entries)
                    try require(manifest.digest, is: digest, "the manifest's digest")
                    try require(manifest.index, is: log.last.index, "the manifest's index")
                    try await withMachine { (machine, _) in
                        try require(try await machine.installSnapshot(from: path, manifest), "it was not installed")
                        try require(try await machine.digest().digest, is: digest, "the digest")
                        try require(
                            machine.applied,
                            is: AppliedPosition(index: log.last.index, term: 1),
                            "the applied position"
                        )
                    }
                }
            },
            ConformanceCase(.snapshots, "making a snapshot does not change the machine, even after a restart") {
                let log = randomLog(30)
                try await withMachine(after: log.entries) { (machine, path) in
                    let digest = try await machine.digest().digest
                    _ = try await machine.writeSnapshot(to: path + ".snapshot")
                    for _ in 0..<2 {
                        let found = try await machine.digest()
                        try require(found.digest, is: digest, "the digest")
                        try require(found.position.index, is: log.last.index, "the index")
                        let again = try await machine.apply([log.last])
                        try require(try outcome(again), is: .skipped, "the outcome of what was applied")
                        try await restart(&machine, at: path)
                    }
                }
            },
            ConformanceCase(.snapshots, "a snapshot and the later entries give the same state as the complete log") {
                var log = randomLog(32)
                let before = log.entries
                var random = SplitMix64(seed: 33)
                log.addRandom(commands, 60, &random)
                let whole = try await digest(of: log.entries)
                try await withInstalledSnapshot(of: before) { (machine, _) in
                    try await apply(Array(log.entries[before.count...]), to: machine)
                    try require(try await machine.digest().digest, is: whole, "the digest")
                }
            },
            ConformanceCase(.snapshots, "entries at or below the snapshot's index are skipped") {
                let log = randomLog(34)
                try await withInstalledSnapshot(of: log.entries) { (machine, manifest) in
                    let results = try await machine.apply(log.entries)
                    try require(results.allSatisfy { $0.outcome == .skipped }, "every outcome is skipped")
                    try require(try await machine.digest().digest, is: manifest.digest, "the digest")
                }
            },
            ConformanceCase(.snapshots, "a snapshot has the sessions and outcomes, so no command is executed again") {
                var log = ConformanceLog(commands)
                let session = log.session
                log.add(commands.step, session, 50)
                try await withInstalledSnapshot(of: log.entries) { (machine, _) in
                    let before = try await value(of: machine, &log)
                    _ = try executed(try await machine.apply([log.add(commands.step, session, 50)]))
                    try require(try await value(of: machine, &log), is: before, "the value")
                }
            },
            ConformanceCase(.snapshots, "a snapshot has the incomplete commands and the stored digests") {
                var log = ConformanceLog(commands)
                let parts = log.parts(commands.large(20_000), log.session, 70, count: 3)
                for part in parts.dropLast() { log.add(part) }
                let digest = log.addDigest()
                try await withInstalledSnapshot(of: log.entries) { (machine, _) in
                    try require(try await machine.storedDigests()[digest.index] != nil, "the stored digest is gone")
                    _ = try executed(try await machine.apply([log.add(parts[2])]))
                }
            },
            ConformanceCase(.snapshots, "an installed snapshot survives a restart, and a newer one can replace it") {
                var log = randomLog(35)
                let first = log.entries
                for _ in 0..<10 { log.add(commands.step) }
                let second = log.entries
                try await withMachine { (machine, place) in
                    for entries in [first, second] {
                        try await withSnapshot(of: entries) { (path, manifest) in
                            try require(try await machine.installSnapshot(from: path, manifest), "it was not installed")
                            try await restart(&machine, at: place)
                            let found = try await machine.digest()
                            try require(found.digest, is: manifest.digest, "the digest")
                            try require(found.position.index, is: manifest.index, "the index")
                        }
                    }
                }
            },
            ConformanceCase(.snapshots, "a snapshot at or below the applied index changes nothing") {
                var log = randomLog(36)
                let before = log.entries
                log.add(commands.step)
                try await withSnapshot(of: before) { (path, manifest) in
                    for entries in [before, log.entries] {
                        try await withMachine(after: entries) { (machine, _) in
                            let digest = try await machine.digest().digest
                            try require(
                                try await !machine.installSnapshot(from: path, manifest),
                                "the snapshot was installed"
                            )
                            try require(try await machine.digest().digest, is: digest, "the digest")
                        }
                    }
                }
            },
            ConformanceCase(.snapshots, "a snapshot has the state of one index, even if entries are applied meanwhile")
            {
                var log = randomLog(37)
                let before = log.entries
                for _ in 0..<60 { log.add(commands.step) }
                let more = Array(log.entries[before.count...])
                var digests: [UInt64: String] = [:]
                try await withMachine(after: before) { (machine, _) in
                    digests[machine.applied.index] = try await machine.digest().digest
                    for entry in more {
                        try await apply([entry], to: machine)
                        digests[entry.index] = try await machine.digest().digest
                    }
                }
                let known = digests
                try await withMachine(after: before) { (machine, path) in
                    let working = machine
                    async let written = working.writeSnapshot(to: path + ".snapshot")
                    for entry in more { _ = try await machine.apply([entry]) }
                    let manifest = try await written
                    try require(manifest.digest, is: known[manifest.index] ?? "none", "the state at its index")
                    try require(machine.applied.index, is: log.last.index, "the applied index")
                }
            },
        ]
    }

    var wrongSnapshots: [ConformanceCase] {
        let changes: [(String, @Sendable (inout SnapshotManifest) -> Void)] = [
            ("another index", { $0.index += 1 }),
            ("another digest", { $0.digest = String($0.digest.reversed()) }),
            ("another checksum", { $0.checksum = String($0.checksum.reversed()) }),
            ("another length", { $0.bytes += 1 }),
            ("another log", { $0.cluster += "00" }),
            ("a newer version", { $0.version += 1 }),
        ]
        let wrong = changes.map { (name, change) in
            ConformanceCase(.snapshots, "a snapshot whose manifest says \(name) is refused, and nothing changes") {
                try await refuses { (_, manifest) in change(&manifest) }
            }
        }
        return wrong + [
            ConformanceCase(.snapshots, "a snapshot with a flipped bit is refused, and nothing changes") {
                try await refuses { (path, _) in
                    var bytes = try Data(contentsOf: URL(fileURLWithPath: path))
                    bytes[bytes.count / 3] ^= 16
                    try bytes.write(to: URL(fileURLWithPath: path))
                }
            },
            ConformanceCase(.snapshots, "an incomplete snapshot is refused, and nothing changes") {
                try await refuses { (path, _) in
                    let bytes = try Data(contentsOf: URL(fileURLWithPath: path))
                    try bytes.prefix(bytes.count / 2).write(to: URL(fileURLWithPath: path))
                }
            },
            ConformanceCase(.snapshots, "a snapshot does not overwrite an existing file") {
                try await withMachine(after: ConformanceLog(commands).entries) { (machine, path) in
                    try Data("mine".utf8).write(to: URL(fileURLWithPath: path + ".snapshot"))
                    let code = await code { _ = try await machine.writeSnapshot(to: path + ".snapshot") }
                    try require(code != nil, "the existing file was overwritten")
                    let kept = try Data(contentsOf: URL(fileURLWithPath: path + ".snapshot"))
                    try require(kept, is: Data("mine".utf8), "the contents of the existing file")
                }
            },
        ]
    }

    /// Applies `entries` to a new machine, writes a snapshot of it, and passes the file and its manifest to `body`.
    private func withSnapshot(
        of entries: [LogEntry],
        _ body: (_ path: String, _ manifest: SnapshotManifest) async throws -> Void
    ) async throws {
        try await withMachine(after: entries) { (machine, path) in
            let manifest = try await machine.writeSnapshot(to: path + ".snapshot")
            try await body(path + ".snapshot", manifest)
        }
    }

    /// Calls `body` with a new machine that has installed a snapshot of the state that results from `entries`.
    private func withInstalledSnapshot(
        of entries: [LogEntry],
        _ body: (FailoverStateMachine, SnapshotManifest) async throws -> Void
    ) async throws {
        try await withSnapshot(of: entries) { (path, manifest) in
            try await withMachine { (machine, _) in
                try await machine.installSnapshot(from: path, manifest)
                try await body(machine, manifest)
            }
        }
    }

    /// Corrupts a snapshot's file or manifest with `change`, and expects a machine to refuse it and to keep working.
    private func refuses(_ change: (_ path: String, _ manifest: inout SnapshotManifest) throws -> Void) async throws {
        var log = randomLog(38)
        let before = log.entries
        for _ in 0..<5 { log.add(commands.step) }
        let whole = try await digest(of: log.entries)
        try await withSnapshot(of: log.entries) { (path, manifest) in
            var manifest = manifest
            try change(path, &manifest)
            let changed = manifest
            try await withMachine(after: before) { (machine, _) in
                let digest = try await machine.digest().digest
                let code = await code { try await machine.installSnapshot(from: path, changed) }
                try require(code != nil, "the snapshot was installed")
                try require(try await machine.digest().digest, is: digest, "the digest")
                try await apply(log.entries, to: machine)
                try require(try await machine.digest().digest, is: whole, "the final state")
            }
        }
    }
}
