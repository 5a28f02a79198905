import Foundation
import Glibc
import HoldfastTesting
import TestSupport
import Testing

/// Tests a crashed store whose disk cannot read a page, or has lost a file of the journal.
@Suite("A store on a bad disk", .serialized, .throttled) struct BadSectorTests {
    @Test("a bad sector or a missing file costs only the records in it, and a recovery tells which entries are gone")
    func recovered() throws {
        let (count, first) = (Rounds.requested ?? 4, Rounds.seed(7))
        let tools = try TemporaryDirectory()
        let library = try Tool.library("unreadable", in: tools.path)
        var (tally, seed, left) = (RotTally(), first, count)
        while left > 0 {
            let subject = try RotSubject(seed: seed, steps: 30, isCrashed: true)
            var random = SplitMix64(seed: seed)
            let files = subject.files.keys.filter { $0.hasPrefix("journal.") || $0 == RotSubject.dataFile }.sorted()
            for _ in 0..<min(left, 4) {
                left -= 1
                tally.images += 1
                let image = try subject.write()
                defer { try? subject.remove(image) }
                let name = try #require(files.randomElement(using: &random))
                let path = "\(image)/store/\(name)"
                var (environment, costs, what): ([String: String], RotCosts, String) = ([:], .unknown, "no \(name)")
                if name != RotSubject.dataFile, Int.random(in: 0..<4, using: &random) == 0 {
                    try FileManager.default.removeItem(atPath: path)
                } else {
                    // Half of the bad pages have a record.
                    let written = subject.writtenPages[name] ?? [0]
                    let pages = (subject.files[name]?.count ?? 0) / 4096
                    let isWritten = Bool.random(using: &random)
                    let page = try #require((isWritten ? written : Array(0..<pages)).randomElement(using: &random))
                    environment = ["LD_PRELOAD": library, "UNREADABLE_FILE": path, "UNREADABLE_PAGE": "\(page)"]
                    what = "page \(page) of \(name)"
                    costs = name == RotSubject.dataFile ? .entries(subject.reach.entries(on: page)) : .oneRecord
                }
                // LMDB maps the data file, so the library cannot make it unreadable for a service.
                if name != RotSubject.dataFile {
                    let opened = try Tool.run(
                        ["replay", image + "/store"],
                        program: Tool.worker,
                        environment: environment
                    )
                    #expect(opened.lines == ["refused damaged"], "seed \(seed), \(what): \(opened)")
                }
                let faults = try subject.recoverFaults(
                    image,
                    isClean: false,
                    costs,
                    environment: environment,
                    &tally
                )
                #expect(faults == [], "seed \(seed), \(what)")
            }
            seed += 1
        }
        print("bad sectors: \(tally.text), seed \(first)")
    }

    /// Kills a writer whose 200 acknowledged writes are all in the first file of the journal, one on each page.
    private func killed(in directory: TemporaryDirectory) throws -> String {
        let store = directory.appending("store")
        let made = try Tool.run(["init", store, "--local", "us", "--regions", "us,eu"])
        try #require(made.status == 0, "\(made.errorOutput)")
        let writer = Tool.process(
            ["append", store, "--region", "eu", "--batch", "1", "--print-acks"],
            environment: ["HOLDFAST_JOURNAL": "0:1048576"]
        )
        let (input, acks) = (Pipe(), Pipe())
        (writer.standardInput, writer.standardOutput) = (input, acks)
        try writer.run()
        let lines = (1...200).map { #"{"key":"k\#($0)","value":"v\#($0)"}"# + "\n" }.joined()
        input.fileHandleForWriting.write(Data(lines.utf8))
        var told = 0
        while told < 200 { told += acks.fileHandleForReading.availableData.count { $0 == UInt8(ascii: "\n") } }
        kill(writer.processIdentifier, SIGKILL)
        writer.waitUntilExit()
        return store
    }

    @Test("of 200 writes that only the journal has, a bad sector costs at most one") func onlyInJournal() throws {
        let (count, seed) = (Rounds.requested ?? 4, Rounds.seed(7))
        var random = SplitMix64(seed: seed)
        let directory = try TemporaryDirectory()
        let library = try Tool.library("unreadable", in: directory.path)
        let store = try killed(in: directory)
        var lost = 0
        for image in 0..<count {
            // The pages behind the last record have no write, so the first image takes one that certainly has.
            let page = Int.random(in: image == 0 ? 10..<190 : 0..<256, using: &random)
            let new = directory.appending("new-\(image)")
            let outcome = try Tool.run(
                ["recover", store, "--to", new],
                environment: [
                    "LD_PRELOAD": library, "UNREADABLE_FILE": store + "/journal.0", "UNREADABLE_PAGE": "\(page)",
                ]
            )
            #expect(outcome.status == 65 && outcome.output.contains("journal.0"), "page \(page): \(outcome)")
            let found = try Tool.run(["records", new, "--format", "jsonl"]).lines.count
            #expect((199...200).contains(found), "seed \(seed), page \(page): \(found) of 200 writes")
            lost += 200 - found
            try FileManager.default.removeItem(atPath: new)
        }
        #expect(lost > 0, "no page with a write was tried")
    }
}
