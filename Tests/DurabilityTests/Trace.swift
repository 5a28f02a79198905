import Foundation
import HoldfastTesting
import TestSupport
import Testing

/// The file calls of a process below a directory, in order, as `recorder.c` recorded them.
struct Trace {
    enum Event {
        case write(UInt64, offset: Int, ArraySlice<UInt8>)
        /// The synchronous write with the event number `write` has returned.
        case durable(UInt64, write: Int)
        case truncate(UInt64, Int)
        case allocate(UInt64, end: Int)
        /// A sync has returned that covers the events before the number `covers`.
        case sync(UInt64, covers: Int)
        case create(UInt64, String)
        case rename(String, String)
        case unlink(String)
        case makeDirectory(UInt64, String)
        case removeDirectory(String)
        case link(UInt64, String)
        case map(UInt64)
        case hint
        /// A line that the program added to the record, without the end of the line.
        case mark(String)
    }

    private(set) var events: [Event] = []

    private static let headBytes = 32

    init(contentsOf path: String) throws {
        let bytes = [UInt8](try Data(contentsOf: URL(fileURLWithPath: path)))
        func number(_ offset: Int, _ count: Int) -> UInt64 {
            bytes[offset..<(offset + count)].reversed().reduce(0) { $0 << 8 | UInt64($1) }
        }
        var offset = 0
        while offset < bytes.count {
            let length = Int(number(offset + 4, 4))
            let (inode, place) = (number(offset + 8, 8), Int(number(offset + 16, 8)))
            let extra = Int(number(offset + 24, 8))
            let rest = bytes[(offset + Self.headBytes)..<(offset + Self.headBytes + length)]
            var text: String { String(decoding: rest, as: UTF8.self) }
            switch number(offset, 4) {
            case 1: events.append(.write(inode, offset: place, rest))
            case 2: events.append(.durable(inode, write: extra))
            case 3: events.append(.truncate(inode, place))
            case 4: events.append(.allocate(inode, end: extra))
            case 5: events.append(.sync(inode, covers: extra))
            case 6: events.append(.create(inode, text))
            case 7:
                let names = text.split(separator: "\0").map(String.init)
                try #require(names.count == 2)
                events.append(.rename(names[0], names[1]))
            case 8: events.append(.unlink(text))
            case 9: events.append(.makeDirectory(inode, text))
            case 10: events.append(.removeDirectory(text))
            case 11: events.append(.link(inode, text))
            case 12: events.append(.map(inode))
            case 13: events.append(.hint)
            case 14: events.append(.mark(text.split(separator: "\n").joined(separator: "\n")))
            case let kind: Issue.record("a trace has no event \(kind)")
            }
            offset += Self.headBytes + length
        }
    }
}

/// Runs programs, and records their file calls below one directory.
struct Recorder {
    /// The directory in which the programs work.
    let root: String
    /// The recorder's file, to which the program adds what it was promised.
    let marks: String
    private let directory: TemporaryDirectory
    private let library: String

    /// Works in memory if the system allows it: syncs are only recorded, so the kind of disk does not matter.
    init() throws {
        directory = try Self.scratch()
        root = directory.appending("root")
        marks = directory.appending("trace")
        library = try Tool.library("recorder", in: directory.path)
        try FileManager.default.createDirectory(atPath: root, withIntermediateDirectories: false)
    }

    /// A directory in memory if possible, otherwise in the usual place.
    static func scratch() throws -> TemporaryDirectory {
        let memory = "/dev/shm"
        return try FileManager.default.isWritableFile(atPath: memory)
            ? TemporaryDirectory(in: memory) : TemporaryDirectory()
    }

    /// Runs a program, which must succeed, and returns its trace.
    func record(_ arguments: [String], program: String = Tool.path()) throws -> Trace {
        try? FileManager.default.removeItem(atPath: marks)
        let outcome = try Tool.run(
            arguments,
            program: program,
            environment: ["LD_PRELOAD": library, "RECORD": marks, "RECORD_ROOT": root]
        )
        try #require(outcome.status == 0, "\(outcome.errorOutput)")
        return try Trace(contentsOf: marks)
    }

    /// Keeps the trace of a failure in the temporary directory, and returns its path.
    func keep(_ name: String) -> String {
        let kept = FileManager.default.temporaryDirectory.appending(path: "\(name).trace").path
        try? FileManager.default.removeItem(atPath: kept)
        try? FileManager.default.copyItem(atPath: marks, toPath: kept)
        return kept
    }
}
