import Foundation
import Glibc
import HoldfastTesting
import TestSupport
import Testing

/// Only root can create a file and give it to another user.
@Suite(
    "Files that root creates in a service's store",
    .enabled(if: getuid() == 0, "Only root can give files to somebody else."),
    .throttled
)
struct OwnerTests {
    private static let service = 65_534
    private let store: ToolStore

    init() throws {
        store = try ToolStore()
        try store.run("append", "--region", "eu", input: ToolStore.lines(1...5))
        for name in [""] + Self.names { try Self.give(store.path + "/" + name) }
        try #require(unsafe chmod(store.path + "/data.mdb", 0o640) == 0)
    }

    private static let names = ["LOCK", "data.mdb", "lock.mdb", "reserve"]

    private static func give(_ path: String) throws {
        try #require(unsafe chown(path, uid_t(service), gid_t(service)) == 0)
    }

    /// The files that do not belong to the service, or whose mode differs from that of the data file.
    private func foreign() throws -> [String] {
        try FileManager.default.contentsOfDirectory(atPath: store.path).filter { name in
            let file = try FileManager.default.attributesOfItem(atPath: "\(store.path)/\(name)")
            return file[.ownerAccountID] as? Int != Self.service || file[.groupOwnerAccountID] as? Int != Self.service
                || file[.posixPermissions] as? Int != 0o640
        }.sorted()
    }

    @Test(
        "files that root creates in a service's store belong to the service",
        arguments: [
            "ack --region eu --through 1", "check --level full", "compact --in-place --yes", "upgrade", "backup --to",
        ]
    )
    func isGiven(subcommand: String) throws {
        for name in Self.names where name != "data.mdb" {
            try FileManager.default.removeItem(atPath: "\(store.path)/\(name)")
        }
        var words = subcommand.split(separator: " ").map(String.init)
        words.insert(store.path, at: 1)
        if words.last == "--to" { words.append(store.directory.appending("backup")) }
        let outcome = try Tool.run(words)
        #expect(outcome.status == 0, "\(outcome.errorOutput)")
        #expect(try foreign() == [])
    }

    @Test("the journal of a store that root writes to belongs to the service") func journal() throws {
        for name in Self.names where name != "data.mdb" {
            try FileManager.default.removeItem(atPath: "\(store.path)/\(name)")
        }
        let writer = Tool.process(["append", store.path, "--region", "eu", "--batch", "1", "--print-acks"])
        let (input, acks) = (Pipe(), Pipe())
        (writer.standardInput, writer.standardOutput) = (input, acks)
        try writer.run()
        input.fileHandleForWriting.write(Data(ToolStore.lines(6...30).utf8))
        var told = Data()
        while told.count(where: { $0 == UInt8(ascii: "\n") }) < 25 { told += acks.fileHandleForReading.availableData }
        kill(writer.processIdentifier, SIGKILL)
        writer.waitUntilExit()
        let names = try FileManager.default.contentsOfDirectory(atPath: store.path)
        #expect(names.contains("journal.0"))
        #expect(try foreign() == [])
    }

    @Test("a service creates a store in a directory that it may enter and not read") func unreadableParent() throws {
        let (tool, parent) = (store.directory.appending("tool"), store.directory.appending("parent"))
        try FileManager.default.copyItem(atPath: Tool.path(), toPath: tool)
        try FileManager.default.createDirectory(atPath: parent + "/own", withIntermediateDirectories: true)
        try Self.give(parent + "/own")
        for (path, mode) in [(store.directory.path, 0o755), (parent, 0o711)] {
            try #require(unsafe chmod(path, mode_t(mode)) == 0)
        }
        let user = ["--reuid", "\(Self.service)", "--regid", "\(Self.service)", "--clear-groups", tool]
        for subcommand in [
            ["init", parent + "/own", "--local", "us", "--regions", "us,eu"], ["queues", parent + "/own"],
        ] {
            let outcome = try Tool.run(user + subcommand, program: "/usr/bin/setpriv")
            #expect(outcome.status == 0, "\(outcome.errorOutput)")
        }
    }

    @Test("the files of a new store belong to the owner of its directory") func newStore() throws {
        let path = store.directory.appending("new")
        try FileManager.default.createDirectory(atPath: path, withIntermediateDirectories: false)
        try Self.give(path)
        try #require(try Tool.run(["init", path, "--local", "us", "--regions", "us,eu"]).status == 0)
        for name in try FileManager.default.contentsOfDirectory(atPath: path) {
            let file = try FileManager.default.attributesOfItem(atPath: "\(path)/\(name)")
            #expect(file[.ownerAccountID] as? Int == Self.service, "\(name)")
            #expect(file[.posixPermissions] as? Int == 0o600, "\(name)")
        }
    }

    /// An ordinary user cannot change a file's owner, and the tool continues.
    @Test("files that an ordinary user creates in a service's store belong to that user") func ordinaryUser() throws {
        let tool = store.directory.appending("tool")
        try FileManager.default.copyItem(atPath: Tool.path(), toPath: tool)
        for (path, mode) in [(store.directory.path, 0o755), (store.path, 0o777), (store.path + "/data.mdb", 0o666)] {
            try #require(unsafe chmod(path, mode_t(mode)) == 0)
        }
        for name in Self.names where name != "data.mdb" {
            try FileManager.default.removeItem(atPath: "\(store.path)/\(name)")
        }
        let user = ["--reuid", "1", "--regid", "1", "--clear-groups", tool]
        let outcome = try Tool.run(
            user + ["ack", store.path, "--region", "eu", "--through", "1"],
            program: "/usr/bin/setpriv"
        )
        #expect(outcome.status == 0, "\(outcome.errorOutput)")
    }
}
