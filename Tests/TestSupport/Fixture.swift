package import Foundation
private import HoldfastZstd
private import ReplayFormat

/// A store, a receiver's store or a replicated log that some version wrote, and that is kept with the tests.
///
/// `SIZE` in `data.mdb.SIZE.zst` is the size of the decompressed file.
package struct Fixture: Sendable, CustomStringConvertible {
    /// Why a fixture cannot be read or kept.
    package struct Failure: Error, CustomStringConvertible {
        package var description: String
    }

    /// The version of the format that wrote it, such as `version-1`; `replication` for a log.
    package var version: String
    package var name: String

    package init(version: String = Self.current, name: String) {
        self.version = version
        self.name = name
    }

    package var description: String { "\(version)/\(name)" }
    private var directory: URL { Self.root.appending(path: version).appending(path: name) }
    /// The file with the expected output of the read subcommands.
    package var expected: URL { directory.appending(path: "expected.txt") }
    /// Whether it is a receiver's store.
    package var isLedger: Bool { name.hasPrefix("ledger") }

    package static var root: URL { Tool.source("Tests/Compatibility/Fixtures") }
    /// The version of the fixtures that this program makes.
    package static var current: String { "version-\(Superblock.currentVersion)" }

    /// The stores of every version.
    package static var all: [Fixture] { names(in: root).filter { $0.hasPrefix("version-") }.flatMap(fixtures) }
    /// The replicated log and the snapshot files of each release.
    package static var replication: [Fixture] { fixtures(in: "replication") }

    private static func fixtures(in folder: String) -> [Fixture] {
        names(in: root.appending(path: folder)).map { Fixture(version: folder, name: $0) }
    }

    private static func names(in directory: URL) -> [String] {
        let found = (try? FileManager.default.contentsOfDirectory(atPath: directory.path)) ?? []
        return found.filter { !$0.hasPrefix(".") && !$0.hasSuffix(".md") }.sorted()
    }

    private static let suffix = ".zst"

    /// The name and the contents of a file, decompressed if necessary.
    private static func unpack(_ file: URL) throws -> (name: String, bytes: [UInt8]) {
        let bytes = Array(try Data(contentsOf: file))
        let parts = file.lastPathComponent.split(separator: ".")
        guard file.lastPathComponent.hasSuffix(suffix) else { return (file.lastPathComponent, bytes) }
        guard let size = Int(parts[parts.count - 2]) else { throw Failure(description: "\(file.path) says no size") }
        let name = parts.dropLast(2).joined(separator: ".")
        return (name, try FrameCodec().decompress(bytes.span, count: size))
    }

    /// The bytes of its data file.
    package func data() throws -> [UInt8] {
        guard let file = Self.names(in: directory).first(where: { $0.hasSuffix(Self.suffix) }) else {
            throw Failure(description: "\(directory.path) has no data file")
        }
        return try Self.unpack(directory.appending(path: file)).bytes
    }

    /// Makes a copy of the fixture in its original state.
    package func copy(to path: String) throws {
        let manager = FileManager.default
        try manager.createDirectory(
            atPath: path,
            withIntermediateDirectories: false,
            attributes: [.posixPermissions: 0o700]
        )
        for file in Self.names(in: directory) where file != expected.lastPathComponent {
            let (name, bytes) = try Self.unpack(directory.appending(path: file))
            let isMade = manager.createFile(
                atPath: "\(path)/\(name)",
                contents: Data(bytes),
                attributes: [.posixPermissions: 0o600]
            )
            guard isMade else { throw Failure(description: "\(path)/\(name) cannot be made") }
        }
    }

    /// Keeps the store in a directory as a fixture; an existing fixture stays as it is.
    package func keep(_ path: String) throws {
        let manager = FileManager.default
        guard !manager.fileExists(atPath: directory.path) else { return }
        try manager.createDirectory(at: directory, withIntermediateDirectories: true)
        for name in try manager.contentsOfDirectory(atPath: path).sorted() where name != "control.sock" {
            let bytes = Array(try Data(contentsOf: URL(fileURLWithPath: "\(path)/\(name)")))
            if name.hasSuffix(".mdb") && !name.hasPrefix("lock") || name.hasPrefix("journal.") {
                guard let frame = FrameCodec().compress(bytes.span, level: 19) else {
                    throw Failure(description: "\(name) cannot be compressed")
                }
                try Data(frame).write(to: directory.appending(path: "\(name).\(bytes.count)\(Self.suffix)"))
            } else if name == "LOCK" {
                // It does not matter which process wrote LOCK, only that one did.
                let rest = bytes.drop { $0 != UInt8(ascii: "\n") }
                let line = Array("pid 1, start 1, boot none, host none".utf8)
                try Data(line + rest).write(to: directory.appending(path: name))
            }
        }
    }

    /// The contents of all its files by name, which a test must not change.
    package func fingerprint() throws -> [String: Data] {
        var files: [String: Data] = [:]
        for name in Self.names(in: directory) {
            files[name] = try Data(contentsOf: directory.appending(path: name))
        }
        return files
    }
}
