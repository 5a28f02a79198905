import Foundation
import HoldfastLMDB
import HoldfastTesting
import TestSupport
import Testing

/// Tests damage that a disk or an operator does to the files of a store that is not open.
///
/// Each damage makes an image of its own, on which the tool, a recovery and a service run.
@Suite("A damaged store file", .serialized, .throttled) struct BitRotTests {
    /// The first store of the default seed has dead letters and long queues, so that its file has few free pages.
    private static let seed = Rounds.seed(20_261_151)
    /// The number of images of one store; tests that damage whole pages make one for each page instead.
    private static let imagesOfStore = 100
    private static let flipImages = Rounds.count(Rounds.count(2, large: 4), variable: "HOLDFAST_ROT_FLIPS")
    private static let pageImages = Rounds.count(Rounds.count(1, large: 2), variable: "HOLDFAST_ROT_PAGES")

    /// Makes stores, damages them in `count` ways, and records damage that is reported wrongly or not at all.
    private func run(
        _ name: String,
        _ count: Int,
        isInPlace: Bool = true,
        isCrashed: Bool = false,
        _ damage: (RotSubject, Int, inout SplitMix64) throws -> (file: String, what: String, image: Data)?
    ) throws {
        var tally = RotTally()
        var (left, seed, bad, isEnded) = (count, Self.seed, 0, false)
        while left > 0, bad < 10 {
            let subject = try RotSubject(seed: seed, steps: 30, isCrashed: isCrashed)
            var random = SplitMix64(seed: seed)
            for index in 0..<min(left, max(Self.imagesOfStore, subject.bytes.count / 4096 + 2)) {
                guard let (file, what, image) = try damage(subject, index, &random) else {
                    (left, isEnded) = (0, true)
                    break
                }
                left -= 1
                let faults = try subject.faults(of: image, as: file, isInPlace: isInPlace, &tally)
                guard !faults.isEmpty else { continue }
                bad += 1
                let told = faults.map { $0.prefix(400) }.joined(separator: "\n")
                Issue.record("store \(seed), \(what):\n\(told)")
            }
            seed += 1
            if left > 0 { print("\(name), so far: \(tally.text)") }
        }
        print("\(name): \(tally.text), seed \(Self.seed)")
        if isEnded {
            #expect(tally.images > 0)
        } else {
            #expect(tally.images == count || bad == 10)
        }
    }

    @Test("with one flipped bit, every subcommand, a recovery and a service give the right result or an error")
    func flips() throws {
        try run("bit rot, flips", Self.flipImages) { subject, _, random in
            Self.flip(RotSubject.dataFile, of: subject, &random)
        }
    }

    @Test(
        "with one flipped bit in the files of a crashed store, subcommands, recoveries and services are right or report it"
    )
    func crashedFlips() throws {
        try run("bit rot, crashed", Self.flipImages, isCrashed: true) { subject, _, random in
            try Self.flip(
                #require(subject.writtenPages.keys.sorted().randomElement(using: &random)),
                of: subject,
                &random
            )
        }
    }

    /// Flips a bit in a part of the file that was written.
    private static func flip(
        _ file: String,
        of subject: RotSubject,
        _ random: inout SplitMix64
    ) -> (file: String, what: String, image: Data)? {
        guard var image = subject.files[file] else { return nil }
        while let page = subject.writtenPages[file]?.randomElement(using: &random) {
            let offset = page * 4096 + Int.random(in: 0..<4096, using: &random)
            let start = offset / 64 * 64
            guard image[start..<start + 64].contains(where: { $0 != 0 }) else { continue }
            let bit = Int.random(in: 0..<8, using: &random)
            image[offset] ^= 1 << bit
            return (file, "bit \(bit) of byte \(offset % 4096) of page \(page) of \(file)", image)
        }
        return nil
    }

    @Test(
        "with one flipped bit in LMDB's own structures, all subcommands, recoveries and services are right or report it"
    )
    func structure() throws {
        try run("bit rot, structure", Rounds.count(1, variable: "HOLDFAST_ROT_STRUCTURE")) { subject, _, random in
            let path = try subject.write(subject.bytes)
            defer { try? subject.remove(path) }
            let seed = UInt64.random(in: 0...(.max), using: &random)
            let place = try #require(try StructureBits(path + "/store").sample(1, seed: seed).first)
            var image = subject.bytes
            image[place.offset] ^= 1 << UInt8(place.bit)
            return (
                RotSubject.dataFile,
                "\(place.kind): bit \(place.bit) of byte \(place.offset % 4096) of page \(place.page)", image
            )
        }
    }

    @Test("with two values exchanged, every subcommand gives the right result or an error") func swaps() throws {
        let count = Rounds.count(2, variable: "HOLDFAST_ROT_SWAPS")
        try run("bit rot, swaps", count, isInPlace: false) { subject, _, random in
            let path = try subject.write(subject.bytes)
            defer { try? subject.remove(path) }
            let what = try Self.swap(path + "/store", &random)
            return (RotSubject.dataFile, what, try Data(contentsOf: URL(fileURLWithPath: path + "/store/data.mdb")))
        }
    }

    /// Exchanges the values of two keys, through LMDB.
    private static func swap(_ path: String, _ random: inout SplitMix64) throws -> String {
        let environment = try LMDBPairs.open(path)
        var transaction = try environment.beginWrite()
        var pairs: [(table: String, key: [UInt8], value: [UInt8])] = []
        let main = try transaction.mainDatabase()
        for (key, _) in try LMDBPairs.all(of: main, transaction) {
            let name = String(decoding: key, as: UTF8.self)
            guard let table = try transaction.database(name, create: false) else { continue }
            pairs += try LMDBPairs.all(of: table, transaction).map { (name, $0.key, $0.value) }
        }
        guard let first = pairs.randomElement(using: &random) else { throw RotFailure("an empty store") }
        // Half of the exchanges are within one table, where a value is plausible except for its key.
        let others = pairs.filter { other in
            (other.table, other.key) != (first.table, first.key)
        }
        let near = others.filter { $0.table == first.table }
        let second = (Bool.random(using: &random) && !near.isEmpty ? near : others).randomElement(using: &random)
        guard let second else { throw RotFailure("one pair") }
        for (place, value) in [(first, second.value), (second, first.value)] {
            guard let table = try transaction.database(place.table, create: false) else { continue }
            try transaction.put(place.key, value.span, in: table)
        }
        try transaction.commit()
        try environment.sync()
        return "\(first.table) \(first.key) and \(second.table) \(second.key) changed places"
    }

    @Test("with the data file cut off at a page, every subcommand gives the right result or an error")
    func truncations() throws {
        try run("truncations", Self.pageImages) { subject, index, random in
            let pages = subject.bytes.count / 4096
            let isAll = Self.pageImages >= pages
            guard !isAll || index < pages else { return nil }
            let kept = isAll ? index : Int.random(in: 0..<pages, using: &random)
            return (RotSubject.dataFile, "\(kept) of \(pages) pages kept", Data(subject.bytes.prefix(kept * 4096)))
        }
    }

    @Test("with a page of zeros, every subcommand gives the right result or an error") func zeros() throws {
        try run("zeroed pages", Self.pageImages) { subject, index, random in
            let pages = subject.bytes.count / 4096
            let isAll = Self.pageImages > pages
            guard !isAll || index <= pages else { return nil }
            // Index 0 erases both meta pages.
            let page = index == 0 ? 0 : isAll ? index - 1 : Int.random(in: 0..<pages, using: &random)
            let count = index == 0 ? 2 : 1
            var image = subject.bytes
            image.replaceSubrange(page * 4096..<(page + count) * 4096, with: Data(count: count * 4096))
            return (RotSubject.dataFile, "\(count) pages of zeros at page \(page)", image)
        }
    }
}
