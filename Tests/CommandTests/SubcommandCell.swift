import Foundation
import HoldfastPlatform
import HoldfastStoreTools
import HoldfastTesting
import TestSupport
import Testing

/// One use of a subcommand on a store in one state.
struct SubcommandCell {
    let state: StoreSetup
    let use: SubcommandUse
    /// The directory with a store in the state, which is copied, and an equal closed store.
    let states: String
    /// What the store holds.
    let facts: StoreFacts
    /// The directory for this cell, which does not exist yet.
    let directory: String

    var comment: Comment { "\(state.testDescription): holdfast \(use.command)" }
    private var isOnFullDisk: Bool { if case .onFullDisk = state.making { true } else { false } }
    private var store: String { directory + (isOnFullDisk ? "/disk/store" : "/store") }
    private var original: String { states + "/store" }
    private var new: String { directory + "/new" }
    private var equal: String { states + "/equal" }

    /// Runs the subcommand, and compares its results with those that it must have.
    func check() throws {
        try FileManager.default.createDirectory(atPath: directory, withIntermediateDirectories: false)
        defer { try? FileManager.default.removeItem(atPath: directory) }
        var service: Service?
        switch state.making {
        case .files: try copyStore(original, to: store)
        case .inUse where use.kind == .changes:
            // The service that fills a store has a clock that stands still, and the results depend on the time.
            try copyStore(equal, to: store)
            service = try Service(opening: store)
        case .inUse: service = try Service(store)
        case .onFullDisk: break
        }
        var (after, status) = (facts, refusal ?? 0)
        do throws(SubcommandUse.Refusal) { try use.effect(&after) } catch { status = refusal ?? error.status }
        let outcome = try run(store)
        if use.kind == .reads, refusal == nil {
            var wanted = try reference()
            if service != nil { wanted.output.replace(#""open":false"#, with: #""open":true"#) }
            #expect(outcome.status == wanted.status, "\(comment): \(outcome.errorOutput)")
            #expect(wanted.status == 0 || state.content == .new, comment)
            #expect(SubcommandUse.lasting(outcome.output) == wanted.output, comment)
        } else {
            #expect(outcome.status == status, "\(comment): \(outcome.errorOutput)")
        }
        if let service { #expect(try service.kill(at: "journalRecord"), "the service cannot go on. \(comment)") }
        if use.kind == .changes || !FileManager.default.fileExists(atPath: original) {
            try expect(status == 0 && use.kind == .changes ? after : facts, at: store)
        } else {
            try expectSameFiles()
        }
        if use.kind == .copies, status == 0 {
            if outcome.status == 0 { try expect(after, at: new) }
        } else {
            #expect(!FileManager.default.fileExists(atPath: new), comment)
        }
    }

    /// The exit code if the subcommand must be refused in this state.
    private var refusal: Int32? {
        switch state.making {
        case .inUse where use.needsClosed: 75
        case .onFullDisk where use.needsRoom: 1
        default: nil
        }
    }

    private func expect(_ facts: StoreFacts, at path: String) throws {
        let differences = try StoreFacts(path).differences(from: facts)
        #expect(differences == [], comment)
        #expect(try StoreCheck.run(path, level: .full).isClean, comment)
    }

    /// Checks that the subcommand has left the data file and the journal as they were.
    private func expectSameFiles() throws {
        for name in try FileManager.default.contentsOfDirectory(atPath: original)
        where name == "data.mdb" || name.hasPrefix("journal.") {
            let isSame = FileManager.default.contentsEqual(atPath: "\(original)/\(name)", andPath: "\(store)/\(name)")
            #expect(isSame, "\(name) has changed. \(comment)")
        }
    }

    // MARK: Running the tool

    private func run(_ store: String) throws -> Tool.Outcome {
        let paths = ["STORE": store, "EQUAL": equal, "NEW": new]
        let commands = try use.commands(paths, shiftedFor: state.content == .restored ? equal : nil)
        let isHere = !isOnFullDisk || store != self.store
        let outcome = try isHere ? Tool.run(commands[0], input: use.input) : runOnFullDisk(commands[0])
        guard commands.count > 1, outcome.status == 0 else { return outcome }
        return try Tool.run(commands[1], input: outcome.output)
    }

    /// Creates the store on a small disk, fills the disk, runs the tool, and copies the store from the disk.
    private func runOnFullDisk(_ arguments: [String]) throws -> Tool.Outcome {
        let script = """
            "$0" serve "$1/disk/store" all < /dev/null > /dev/null || exit 99
            dd if=/dev/zero of="$1/disk/filler" bs=4k 2> /dev/null
            directory=$1; shift; "$@"; status=$?
            cp -a "$directory/disk/store" "$directory/left"; exit $status
            """
        let words = ["-c", script, Tool.worker, directory, Tool.path()] + arguments
        let outcome = try MountedDisk.tmpfs.run(in: directory, "/bin/sh", words, input: use.input)
        try FileManager.default.moveItem(atPath: directory + "/left", toPath: store)
        return outcome
    }

    /// The results of the same command for an equal closed store.
    private func reference() throws -> Tool.Outcome {
        let name = "\(state.equalFixture ?? "\(state.content)") \(use.command)"
        if let known = Self.references.withLock({ $0[name] }) { return known }
        var outcome = try run(equal)
        outcome.output = SubcommandUse.lasting(outcome.output)
        Self.references.withLock { $0[name] = outcome }
        return outcome
    }

    private static let references = Lock<[String: Tool.Outcome]>([:])
}
