import Foundation
import HoldfastBytes
import HoldfastJournal
import HoldfastPlatform
import HoldfastTesting
import TestSupport
import Testing

/// Numbers that a writer and its reader exchange in a file.
private struct Notes: Sendable {
    enum Field: Int64, Sendable {
        case high = 0
        case low = 8
        /// The last record that has been acknowledged.
        case acknowledged = 16
        /// The last record that the writer has freed, or is about to free.
        case checkpoint = 24
        /// Not 0 if the reader has read enough.
        case end = 32
    }
    private let file: File

    init(in directory: String) throws { file = try File("\(directory)/notes", O_RDWR | O_CREAT) }

    func set(_ field: Field, _ value: UInt64) throws {
        try file.write([UInt8](bigEndian: value).span, at: field.rawValue)
    }

    /// Nil if the value has not been written yet.
    func get(_ field: Field) throws -> UInt64? {
        let bytes = try file.read(atMost: 8, at: field.rawValue)
        return bytes.count == 8 ? bytes.span.bigEndian(at: 0) : nil
    }

    func id() throws -> JournalID? {
        guard try get(.checkpoint) != nil, let high = try get(.high), let low = try get(.low) else { return nil }
        return JournalID(high: high, low: low)
    }
}

/// Appends, makes checkpoints and reuses the files until the process is killed, at whatever point.
private func writeUntilKilled(_ directory: String, seed: UInt64) throws {
    var random = SplitMix64(seed: seed)
    var limits = Journal.Limits()
    limits.fileSizeBytes = 16 << 10
    limits.files = 3
    var journal = try Journal.create(in: directory, first: 1, limits: limits)
    let notes = try Notes(in: directory)
    try notes.set(.high, journal.id.high)
    try notes.set(.low, journal.id.low)
    try notes.set(.acknowledged, 0)
    try notes.set(.checkpoint, 0)
    var isKilled = false
    while true {
        let number = journal.nextNumber
        do throws(JournalError) {
            _ = try journal.append(content(number, size: Int(number * 37 % 9000)))
            try? notes.set(.acknowledged, number)
            if !isKilled, (try? notes.get(.end)) != nil {
                isKilled = true
                try? startThread(name: "killer") { _ = kill(getpid(), SIGKILL) }
            }
        } catch {
            precondition(error == .full, "\(error)")
            // The reader must learn of a checkpoint before the records up to it are overwritten.
            let checkpoint = UInt64.random(in: number - 2..<number, using: &random)
            try notes.set(.checkpoint, checkpoint)
            journal.free(through: checkpoint)
        }
    }
}

@Suite("A reader beside a writer that is killed", .throttled) struct JournalProcessTests {
    /// The results of the reader.
    private struct Seen: Sendable {
        var looks = 0
        var gone = 0
        var records = 0
        var problems: [String] = []

        /// A few reads find most errors; for a writer that overtakes a read, some hundred are needed.
        private static let looksMin = Rounds.requested ?? 30

        var isEnough: Bool { looks >= Self.looksMin && gone >= 3 && records > 0 || !problems.isEmpty }

        /// Reads the records after a checkpoint, and compares them with what the writer had reported before.
        mutating func look(_ directory: String, _ notes: Notes, after checkpoint: UInt64, besideWriter: Bool) throws {
            guard let id = try notes.id(), let acknowledged = try notes.get(.acknowledged) else { return }
            let found = try Journal.records(in: directory, id: id, after: checkpoint, besideWriter: besideWriter)
            looks += 1
            records += found.records.count
            for (index, record) in found.records.enumerated() {
                let number = checkpoint + UInt64(index) + 1
                guard record == Record(number: number, content: content(number, size: Int(number * 37 % 9000))) else {
                    problems.append("record \(number) is wrong")
                    continue
                }
            }
            let last = checkpoint + UInt64(found.records.count)
            let isMoved = try notes.get(.checkpoint) != checkpoint
            switch found.end {
            case .clean where last >= acknowledged || isMoved: break
            case .torn(last + 1) where last >= acknowledged || isMoved: break
            case .gone(last + 1) where besideWriter && isMoved: gone += 1
            default: problems.append("\(found.end) after \(last), acknowledged \(acknowledged), moved: \(isMoved)")
            }
        }

        /// Reads again and again, until there are enough results or the writer has ended.
        mutating func readRepeatedly(_ directory: String, _ notes: Notes, while isRunning: Lock<Bool>) {
            // The writer must end in any case.
            defer { try? notes.set(.end, 1) }
            var old: UInt64 = 0
            while !isEnough, isRunning.withLock({ $0 }) {
                do {
                    guard try notes.id() != nil, let checkpoint = try notes.get(.checkpoint) else { continue }
                    try look(directory, notes, after: checkpoint, besideWriter: true)
                    // Some of the records after an old checkpoint have been overwritten.
                    try look(directory, notes, after: old, besideWriter: true)
                    if looks % 8 == 0 { old = checkpoint }
                } catch {
                    problems.append("\(error)")
                }
            }
        }
    }

    @Test(
        "a reader gets every acknowledged record unchanged, or learns that it was freed",
        arguments: 1...3 as ClosedRange<UInt64>
    )
    func kill(seed: UInt64) async throws {
        let directory = try TemporaryDirectory()
        let notes = try Notes(in: directory.path)
        let isRunning = Lock(true)
        let (results, result) = AsyncStream<Seen>.makeStream()
        // Use a separate thread, because waiting for a process blocks one of the few threads that tasks share.
        try startThread(name: "reader") {
            var seen = Seen()
            seen.readRepeatedly(directory.path, notes, while: isRunning)
            result.yield(seen)
            result.finish()
        }
        await #expect(processExitsWith: .signal(SIGKILL)) { [path = directory.path as String, seed = seed as UInt64] in
            try writeUntilKilled(path, seed: seed)
        }
        isRunning.withLock { $0 = false }
        for await var seen in results {
            let checkpoint = try #require(try notes.get(.checkpoint))
            try seen.look(directory.path, notes, after: checkpoint, besideWriter: false)
            #expect(seen.problems.isEmpty && seen.isEnough, "seed \(seed): \(seen)")
        }
    }
}
