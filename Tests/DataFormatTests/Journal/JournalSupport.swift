import Glibc
import HoldfastBytes
import HoldfastJournal
import HoldfastPlatform
import HoldfastTesting

extension TemporaryDirectory {
    /// The path of a file of the journal in this directory.
    func file(_ index: Int) -> String { appending("journal.\(index)") }
}

/// The content of a test's record, which shows the number of the record and the position of each byte.
func content(_ number: UInt64, size: Int) -> [UInt8] {
    var random = SplitMix64(seed: number)
    let start = random.next()
    return (0..<size).map { UInt8(truncatingIfNeeded: (start &+ UInt64($0)) &* 0x9E37_79B9 >> 13) }
}

/// A size that is often at the edge of a sector or a page.
func size(_ random: inout SplitMix64, max: Int) -> Int {
    let edge = [0, 480, 3840, 7680, max].filter { $0 <= max }.randomElement(using: &random) ?? 0
    let near = edge + Int.random(in: -1...1, using: &random)
    return Bool.random(using: &random) ? .random(in: 0...max, using: &random) : Swift.min(Swift.max(near, 0), max)
}

struct Record: Hashable {
    var number: UInt64
    var mark: UInt32 = 0
    var content: [UInt8]
}

extension Journal {
    /// Writes one record.
    mutating func append(
        _ content: [UInt8],
        mark: UInt32 = 0,
        usesReserve: Bool = false
    ) throws(JournalError) -> UInt64 {
        beginRecord()
        add(content.span)
        return try write(mark: mark, usesReserve: usesReserve)
    }

    /// Reads all records after a number.
    static func records(
        in directory: String,
        id: JournalID,
        after number: UInt64 = 0,
        besideWriter: Bool = false
    ) throws -> (records: [Record], end: JournalEnd) {
        var records: [Record] = []
        let end = try read(in: directory, id: id, after: number, besideWriter: besideWriter) { number, mark, content in
            records.append(Record(number: number, mark: mark, content: content))
        }
        return (records, end)
    }
}

extension JournalEnd {
    var damage: JournalDamage? {
        guard case .damaged(let damage) = self else { return nil }
        return damage
    }
}

/// Creates or replaces a file.
func writeFile(_ path: String, _ bytes: [UInt8]) throws {
    try File(path, O_WRONLY | O_CREAT | O_TRUNC).write(bytes.span, at: 0)
}

func bytes(of path: String) throws -> [UInt8] {
    let file = try File(path, O_RDONLY)
    return try file.read(atMost: Int(file.size()), at: 0)
}
