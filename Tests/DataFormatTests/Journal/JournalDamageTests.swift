import Glibc
import HoldfastBytes
import HoldfastJournal
import HoldfastPlatform
import HoldfastTesting
import TestSupport
import Testing

/// A sector in the documented format, made without the module's own encoder.
private func sector(
    _ id: JournalID,
    number: UInt64,
    index: UInt32 = 0,
    size: UInt32,
    mark: UInt32 = 0,
    files: UInt32,
    _ content: ArraySlice<UInt8>,
    file: UInt64,
    offset: Int
) -> [UInt8] {
    var bytes: [UInt8] = []
    bytes.append(bigEndian: number)
    bytes.append(bigEndian: index)
    bytes.append(bigEndian: size)
    bytes.append(bigEndian: mark)
    bytes.append(bigEndian: files)
    bytes += content
    bytes += [UInt8](repeating: 0, count: 504 - bytes.count)
    return [UInt8](bigEndian: XXH3.hash64(bytes.span) ^ id.high ^ id.low ^ (file << 32 | UInt64(offset))) + bytes
}

@Suite("A damaged journal", .throttled) struct JournalDamageTests {
    /// The files of a closed journal, and the records that were written and not freed.
    private struct Sample {
        let directory: TemporaryDirectory
        let id: JournalID
        var records: [Record]
        var freed: UInt64
        var files: [[UInt8]]

        /// Writes a record for each size of a content; a negative size first frees all earlier records.
        init(pages: Int, _ sizes: [Int]) throws {
            directory = try TemporaryDirectory()
            var limits = Journal.Limits()
            limits.fileSizeBytes = pages * 4096
            limits.files = 3
            var journal = try Journal.create(in: directory.path, first: 1, limits: limits)
            id = journal.id
            records = []
            freed = 0
            for size in sizes {
                if size < 0 {
                    freed = journal.nextNumber - 1
                    journal.free(through: freed)
                }
                let bytes = content(journal.nextNumber, size: abs(size))
                records.append(Record(number: try journal.append(bytes, mark: 9), mark: 9, content: bytes))
            }
            records.removeAll { [freed] in $0.number <= freed }
            files = try (0..<FileSystem.names(in: directory.path).count).map { [directory] in
                try bytes(of: directory.file($0))
            }
        }

        func read() throws -> (records: [Record], end: JournalEnd) {
            try Journal.records(in: directory.path, id: id, after: freed)
        }

        /// How reading ends; nil if an acknowledged record is missing or wrong, and the end does not report it.
        func endIfRight() throws -> JournalEnd? {
            let found = try read()
            guard found.records == Array(records.prefix(found.records.count)) else { return nil }
            let isReported = found.end.damage?.number == freed + UInt64(found.records.count) + 1
            return isReported || found.end == .clean && found.records.count == records.count ? found.end : nil
        }
    }

    @Test("every byte of a journal is where the format says") func format() throws {
        let sample = try Sample(pages: 3, [500, 3])
        #expect(try sample.read().records == sample.records)
        var header = Array("Holdfast journal".utf8) + [0, 0, 0, 1]
        header.append(bigEndian: sample.id.high)
        header.append(bigEndian: sample.id.low)
        header.append(bigEndian: UInt64(3 * 4096))
        let (id, first, second) = (sample.id, sample.records[0].content, sample.records[1].content[...])
        let parts = [
            (0, sector(id, number: 0, size: 44, files: 1, header[...], file: 0, offset: 0)),
            (4096, sector(id, number: 1, size: 500, mark: 9, files: 3, first[..<480], file: 0, offset: 4096)),
            (
                4608,
                sector(id, number: 1, index: 1, size: 500, mark: 9, files: 3, first[480...], file: 0, offset: 4608)
            ),
            (8192, sector(id, number: 2, size: 3, mark: 9, files: 3, second, file: 0, offset: 8192)),
        ]
        var file = [UInt8](repeating: 0, count: 3 * 4096)
        for (offset, bytes) in parts { file.replaceSubrange(offset..<offset + 512, with: bytes) }
        #expect(sample.files[0] == file)
    }

    @Test(
        "a journal loses no record silently because of a flipped bit",
        arguments: zip([[100, 700], [5, 5, 5, -900, 10]], [1, 7])
    )
    func flips(sizes: [Int], step: Int) throws {
        let sample = try Sample(pages: 3, sizes)
        var (right, told) = (0, 0)
        for (index, bytes) in sample.files.enumerated() {
            let file = try File(sample.directory.file(index), O_WRONLY)
            for start in stride(from: 0, to: bytes.count, by: 512) {
                // For an empty sector, every thousandth bit is enough.
                let isUsed = bytes[start..<start + 512].contains { $0 != 0 }
                for bit in stride(from: start * 8, to: start * 8 + 4096, by: isUsed ? step : 1000) {
                    let byte = bytes[bit / 8]
                    try file.write([byte ^ 1 << UInt8(bit % 8)].span, at: Int64(bit / 8))
                    let end = try sample.endIfRight()
                    try file.write([byte].span, at: Int64(bit / 8))
                    if end == .clean { right += 1 } else { told += 1 }
                    if end == nil { Issue.record("bit \(bit) of file \(index)") }
                }
            }
        }
        #expect(right > 4096 / step && told > 4096 / step, "\(right) right, \(told) told")
    }

    @Test("an erased journal file is reported, whichever records it had", arguments: [0, 0xFF] as [UInt8])
    func wipedFile(byte: UInt8) throws {
        let sample = try Sample(pages: 2, [1, 2, -3])
        for (index, bytes) in sample.files.enumerated() {
            try writeFile(sample.directory.file(index), [UInt8](repeating: byte, count: bytes.count))
            let found = try sample.read()
            let isWhole = found.records == sample.records
            #expect(isWhole || found.end.damage?.number == 3, "file \(index): \(found.end)")
            try writeFile(sample.directory.file(index), bytes)
        }
        #expect(try sample.endIfRight() == .clean)
    }

    @Test(
        "changed journal files never trap the reader, which returns only records that were written",
        arguments: 0..<4 as Range<UInt64>
    )
    func changedFiles(seed: UInt64) throws {
        var random = SplitMix64(seed: seed)
        let sample = try Sample(pages: 4, [100, 5000, 3840, 1, -200, 4000, 500])
        var (refused, told, given) = (0, 0, 0)
        for round in 0..<60 {
            var files = sample.files
            for _ in 0..<Int.random(in: 1...3, using: &random) {
                let file = Int.random(in: 0..<files.count, using: &random)
                let from = Int.random(in: 0..<24, using: &random) * 512
                let other = Int.random(in: 0..<files.count, using: &random)
                let to = Int.random(in: 0..<24, using: &random) * 512
                switch Int.random(in: 0..<5, using: &random) {
                case 0: files[other].replaceSubrange(to..<to + 512, with: files[file][from..<from + 512])
                case 1: files[file].replaceSubrange(from..<from + 512, with: repeatElement(0, count: 512))
                case 2: files[file].replaceSubrange(from..<from + 512, with: repeatElement(0xFF, count: 512))
                case 3: files[file] = files[other]
                default: files[file][from + .random(in: 0..<512, using: &random)] = .random(in: 0...255, using: &random)
                }
            }
            if round % 10 == 0 { files[0].removeLast(.random(in: 0...files[0].count, using: &random)) }
            for (index, bytes) in files.enumerated() { try writeFile(sample.directory.file(index), bytes) }
            do {
                let found = try sample.read()
                #expect(Set(found.records).isSubset(of: sample.records), "seed \(seed), round \(round)")
                if found.end != .clean { told += 1 }
                given += found.records.count
            } catch is JournalError {
                refused += 1
            }
        }
        #expect(refused > 0 && told > 0 && given > 0)
    }

    @Test("sectors with a right checksum and wrong fields never trap the reader") func forged() throws {
        var random = SplitMix64(seed: 1)
        let sample = try Sample(pages: 3, [100, 700])
        let sizes: [UInt32] = [0, 1, 480, 481, 3840, 7680, 7681, .max / 2, .max - 1, .max]
        for _ in 0..<200 {
            let offset = Int.random(in: 0..<24, using: &random) * 512
            let bytes = sector(
                sample.id,
                number: [0, 1, 2, 3, 4, .max - 1, .max].randomElement(using: &random) ?? 0,
                index: [0, 1, 7, 8, .max].randomElement(using: &random) ?? 0,
                size: sizes.randomElement(using: &random) ?? 0,
                files: [0, 1, 2, 2, 2, 2, 3, .max].randomElement(using: &random) ?? 0,
                content(random.next(), size: 480)[...],
                file: 1,
                offset: offset
            )
            try File(sample.directory.file(1), O_WRONLY).write(bytes.span, at: Int64(offset))
            let calls: [(UInt64, Bool)] = [(0, false), (0, true), (2, false), (.max - 1, false), (.max, true)]
            for (after, besideWriter) in calls {
                let (directory, id) = (sample.directory.path, sample.id)
                _ = try? Journal.records(in: directory, id: id, after: after, besideWriter: besideWriter)
            }
            if Int.random(in: 0..<8, using: &random) == 0 { try writeFile(sample.directory.file(1), sample.files[1]) }
        }
        try writeFile(sample.directory.file(1), sample.files[1])
        #expect(try sample.endIfRight() == .clean)
    }
}
