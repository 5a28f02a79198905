import Foundation
import HoldfastJournal
import HoldfastPlatform
import HoldfastTesting
import TestSupport
import Testing

@Suite("A journal", .throttled) struct JournalTests {
    private static func limits(pages: Int = 4, files: Int = 4) -> Journal.Limits {
        var limits = Journal.Limits()
        limits.fileSizeBytes = pages * 4096
        limits.files = files
        return limits
    }

    @Test(
        "a journal returns every record that was not freed, after any appends, frees and restarts",
        arguments: Rounds.quarter(1...5 as ClosedRange<UInt64>)
    )
    func model(seed: UInt64) throws {
        var random = SplitMix64(seed: seed)
        let directory = try TemporaryDirectory()
        var (next, fulls) = (UInt64.random(in: 1...1_000_000, using: &random), 0)
        for _ in 0..<3 {
            let limits = Self.limits(
                pages: .random(in: 2...6, using: &random),
                files: .random(in: 2...5, using: &random)
            )
            let isDirect = Bool.random(using: &random)
            var journal = try Journal.create(in: directory.path, first: next, limits: limits, prefersDirect: isDirect)
            var (model, needed) = ([Record](), next - 1)
            for _ in 0..<60 {
                let bytes = content(next, size: size(&random, max: journal.contentSizeMax))
                let mark = UInt32.random(in: 0...(.max), using: &random)
                journal.beginRecord()
                let cut = Int.random(in: 0...bytes.count, using: &random)
                journal.add(bytes.span.extracting(first: cut))
                journal.add(bytes.span.extracting(droppingFirst: cut))
                do throws(JournalError) {
                    #expect(try journal.write(mark: mark) == next)
                } catch {
                    #expect(error == .full, "seed \(seed)")
                    fulls += 1
                    needed = next - 1
                    journal.free(through: needed)
                    // Freeing must not remove the open record.
                    #expect(try journal.write(mark: mark) == next)
                }
                model.append(Record(number: next, mark: mark, content: bytes))
                next += 1
                if Int.random(in: 0..<8, using: &random) == 0 {
                    needed = .random(in: needed..<next, using: &random)
                    journal.free(through: needed)
                }
                if Int.random(in: 0..<8, using: &random) == 0 {
                    let found = try Journal.records(
                        in: directory.path,
                        id: journal.id,
                        after: needed,
                        besideWriter: true
                    )
                    #expect(found.records == model.filter { $0.number > needed } && found.end == .clean, "seed \(seed)")
                }
            }
            let found = try Journal.records(in: directory.path, id: journal.id, after: needed)
            #expect(found.records == model.filter { $0.number > needed } && found.end == .clean, "seed \(seed)")
            #expect(throws: JournalError.exists(path: directory.file(0))) {
                _ = try Journal.create(in: directory.path, first: next)
            }
            try Journal.removeFiles(in: directory.path)
            #expect(try FileSystem.names(in: directory.path).isEmpty)
        }
        #expect(fulls > 0)
    }

    @Test("a journal keeps its last free file for records that may use it") func reserve() throws {
        let directory = try TemporaryDirectory()
        var journal = try Journal.create(in: directory.path, first: 1, limits: Self.limits(pages: 3, files: 3))
        // A file has room for two records.
        for number in 1...4 as ClosedRange<UInt64> { #expect(try journal.append([1]) == number) }
        let full = JournalError.full
        #expect(throws: full) { _ = try journal.append([1]) }
        #expect(try journal.append([2], usesReserve: true) == 5)
        // There is more room in this file, but it is also reserved for such records.
        #expect(throws: full) { _ = try journal.append([1]) }
        #expect(try journal.append([2], usesReserve: true) == 6)
        #expect(throws: full) { _ = try journal.append([2], usesReserve: true) }
        // Record 2 is the last one in the first file. When it is freed, this file becomes the reserve.
        journal.free(through: 1)
        #expect(throws: full) { _ = try journal.append([2], usesReserve: true) }
        journal.free(through: 2)
        #expect(throws: full) { _ = try journal.append([1]) }
        #expect(try journal.append([2], usesReserve: true) == 7)
        journal.free(through: 6)
        #expect(try journal.append([1]) == 8)
        #expect(try Journal.records(in: directory.path, id: journal.id, after: 6).records.map(\.number) == [7, 8])
    }

    @Test("a journal refuses a record that is longer than a file, and names the limit") func tooLong() throws {
        let directory = try TemporaryDirectory()
        var journal = try Journal.create(in: directory.path, first: 1, limits: Self.limits())
        let most = 3 * 8 * 480
        #expect(journal.contentSizeMax == most)
        #expect(throws: JournalError.tooLong(contentSize: most + 1, contentSizeMax: most)) {
            _ = try journal.append([UInt8](repeating: 1, count: most + 1))
        }
        #expect(try journal.append(content(1, size: most)) == 1)
        let found = try Journal.records(in: directory.path, id: journal.id)
        #expect(found.records == [Record(number: 1, content: content(1, size: most))])
    }

    @Test("the files of a journal have the right size and mode, and their blocks are allocated") func files() throws {
        let directory = try TemporaryDirectory()
        _ = try Journal.create(in: directory.path, first: 1)
        #expect(try FileSystem.names(in: directory.path) == (0..<4).map { "journal.\($0)" })
        for index in 0..<4 {
            let file = try File(directory.file(index), O_RDONLY)
            #expect(try file.size() == 3 << 19)
            #expect(try file.allocatedBytes() >= 3 << 19)
            #expect(try file.permissions() == 0o600)
        }
        for name in ["journal.new", "journal", "data.mdb"] { try writeFile(directory.path + "/" + name, [1]) }
        try Journal.removeFiles(in: directory.path)
        #expect(try FileSystem.names(in: directory.path) == ["data.mdb", "journal"])
    }

    @Test("creating a journal does not follow a symbolic link") func link() throws {
        let (directory, other) = (try TemporaryDirectory(), try TemporaryDirectory())
        let target = other.file(0)
        try writeFile(target, [1, 2, 3])
        try FileManager.default.createSymbolicLink(
            atPath: "\(directory.path)/journal.new",
            withDestinationPath: target
        )
        _ = try Journal.create(in: directory.path, first: 1, limits: Self.limits(files: 2))
        #expect(try bytes(of: target) == [1, 2, 3])
        #expect(try FileSystem.names(in: directory.path) == ["journal.0", "journal.1"])
    }

    @Test("after a failed write or sync a journal accepts no record, even if the disk works again", arguments: [2, 3])
    func poison(calls: Int) throws {
        let disk = SimulatedDisk(calls: calls, comesBack: true)
        var journal = try Journal(on: disk, id: .random(), first: 1, limits: Self.limits(files: 2))
        let failed = JournalError.failed(SimulatedDisk.powerCut)
        for _ in 0..<2 { #expect(throws: failed) { _ = try journal.append([1]) } }
        #expect(journal.nextNumber == 1)
    }

    @Test("if one file of a journal cannot be created, none of them is left") func unmade() throws {
        let directory = try TemporaryDirectory()
        try FileSystem.makeDirectory("\(directory.path)/journal.new")
        do throws(JournalError) {
            _ = try Journal.create(in: directory.path, first: 1, limits: Self.limits())
            Issue.record("a file has replaced a directory")
        } catch {
            guard case .system = error else { throw error }
        }
        #expect(try FileSystem.names(in: directory.path) == ["journal.new"])
    }

    // MARK: Wrong files

    /// Runs `change` on the files of a journal with three files in use, and returns the error of reading them.
    private func error(_ change: (TemporaryDirectory) throws -> Void) throws -> JournalError? {
        let directory = try TemporaryDirectory()
        var journal = try Journal.create(in: directory.path, first: 1, limits: Self.limits(pages: 2))
        for _ in 0..<3 { _ = try journal.append([1]) }
        #expect(try FileSystem.names(in: directory.path).count == 4)
        try change(directory)
        return #expect(throws: JournalError.self) {
            _ = try Journal.records(in: directory.path, id: journal.id)
        }
    }

    @Test("the error names the journal file that is missing", arguments: 0..<4) func missing(index: Int) throws {
        var path = ""
        let error = try error {
            path = $0.file(index)
            try FileSystem.remove(path)
        }
        #expect(error == .missing(path: path))
    }

    @Test("the error names a journal file that is no file, is another journal's, or has another size")
    func wrongFiles() throws {
        var path = ""
        func replace(_ directory: TemporaryDirectory) throws {
            path = directory.file(1)
            try FileSystem.remove(path)
        }
        let linked = try error {
            try replace($0)
            try FileManager.default.createSymbolicLink(atPath: path, withDestinationPath: $0.file(0))
        }
        #expect(linked == .notAFile(path: path))
        let isDirectory = try error {
            try replace($0)
            try FileSystem.makeDirectory(path)
        }
        #expect(isDirectory == .notAFile(path: path))

        let directory = try TemporaryDirectory()
        let other = try Journal.create(in: directory.path, first: 1, limits: Self.limits(pages: 2))
        let foreign = try error {
            try replace($0)
            try FileSystem.rename(directory.file(1), to: path)
        }
        #expect(foreign == .foreign(path: path, id: other.id))

        for size in [0, 100, 4096, 8191, 12288] {
            let cut = try error {
                path = $0.file(1)
                try File(path, O_WRONLY).truncate(to: Int64(size))
            }
            #expect(cut == .wrongSize(path: path, size: size, expected: 8192))
        }
    }
}
