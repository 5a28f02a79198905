import Foundation
import HoldfastPages
import HoldfastTesting
import ReplayFormat
import TestSupport

/// An undamaged store, with the output of every subcommand and of a service for it.
struct RotSubject {
    static let dataFile = "data.mdb"

    let directory: TemporaryDirectory
    /// The content of each file.
    let files: [String: Data]
    var bytes: Data { files[Self.dataFile] ?? Data() }
    /// The numbers of each file's pages that are not all zeros.
    let writtenPages: [String: [Int]]
    private var said: [[String]: String] = [:]
    var replayed: [String] = []
    /// The line that a service prints for each queued entry, by region and position.
    var entries: [String: [UInt64: String]] = [:]
    let reach: RotReach
    /// Every image is tested with all of `subcommands`, and with half of `others`.
    private var subcommands = [
        ["dump"], ["queues", "--format", "jsonl"], ["records", "--format", "jsonl"], ["lost", "--format", "jsonl"],
        ["history", "--format", "jsonl"], ["snapshot"], ["digest"], ["dlq list", "--format", "jsonl"],
    ]
    private var others = [["info"], ["region status"], ["doctor"]]

    /// Makes a store, and closes it or leaves it as a crash does, with its last changes in a journal.
    init(seed: UInt64, steps: Int, isCrashed: Bool = false) throws {
        directory = try TemporaryDirectory()
        let (closed, crashed) = (directory.appending("closed"), directory.appending("crashed"))
        let made = try Tool.run(
            ["workload", closed, directory.appending("marks"), "\(seed)", "\(steps)"] + (isCrashed ? [crashed] : []),
            program: Tool.worker
        )
        guard made.status == 0 else { throw RotFailure("no store: \(made.errorOutput)") }
        let path = isCrashed ? crashed : closed
        var files: [String: Data] = [:]
        for name in try FileManager.default.contentsOfDirectory(atPath: path) {
            files[name] = try Data(contentsOf: URL(fileURLWithPath: "\(path)/\(name)"))
        }
        self.files = files
        let zeros = Data(count: 4096)
        writtenPages = files.mapValues { bytes in
            (0..<bytes.count / 4096).filter { bytes[$0 * 4096..<($0 + 1) * 4096] != zeros }
        }.filter { !$0.value.isEmpty }
        reach = try RotReach(path)
        let image = try write()
        let outcome = try Tool.run(["replay", image + "/store"], program: Tool.worker)
        guard outcome.status == 0, outcome.lines.last == "clean" else { throw RotFailure("\(outcome)") }
        replayed = outcome.lines
        for line in replayed where line.hasPrefix("entry ") && !line.isOfSecondLife {
            let words = line.split(separator: " ")
            guard let position = UInt64(words[2]) else { throw RotFailure(line) }
            entries[String(words[1]), default: [:]][position] = line
        }
        try remove(image)
        try listen(path)
    }

    /// Records the output of each subcommand, also of those for single entries.
    private mutating func listen(_ original: String) throws {
        others.append(["diff", original])
        // Use one region only: a process for each would take too much time.
        if let (region, all) = entries.max(by: { ($0.value.count, $0.key) < ($1.value.count, $1.key) }) {
            let positions = all.keys.sorted()
            others.append(["get", "--region", region, "--position", "\(positions[positions.count / 2])"])
        }
        if let letter = replayed.first(where: { $0.hasPrefix("dead ") })?.split(separator: " ").map(String.init) {
            others.append(["dlq show", "--region", letter[1], "--position", letter[2]])
            others.append(["dlq export", "--region", letter[1]])
        }
        let image = try write()
        for subcommand in subcommands + others {
            let outcome = try Self.run(subcommand, image)
            guard outcome.status == 0 else { throw RotFailure("\(subcommand): \(outcome.errorOutput)") }
            said[subcommand] = outcome.output
        }
        try remove(image)
    }

    /// Writes the store to a directory of its own, with the image instead of one of its files.
    func write(_ image: Data? = nil, as file: String = dataFile) throws -> String {
        let path = directory.appending("image-\(UUID().uuidString)")
        try FileManager.default.createDirectory(atPath: path + "/store", withIntermediateDirectories: true)
        for (name, bytes) in files {
            try (name == file ? image ?? bytes : bytes).write(to: URL(fileURLWithPath: "\(path)/store/\(name)"))
        }
        return path
    }

    func remove(_ image: String) throws { try FileManager.default.removeItem(atPath: image) }

    private static func run(_ subcommand: [String], _ image: String) throws -> Tool.Outcome {
        var outcome = try Tool.run(
            subcommand[0].split(separator: " ").map(String.init) + [image + "/store"] + subcommand.dropFirst()
        )
        switch subcommand[0] {
        case "queues", "info", "region status", "snapshot":
            // Leave out waiting times, the use of limits, which depends on them, and the length of the file.
            outcome.output.replace(/"(oldestMs|silenceMs|fileBytes|limitUse)":[-+0-9.e]+/, with: "")
            outcome.output.replace(image, with: "")
        case "doctor":
            let changing = [#""check":"free space""#, #""check":"data file","verdict":"ok""#]
            outcome.output = outcome.lines.filter { line in !changing.contains { line.contains($0) } }
                .map { $0.replacing(image, with: "") }.joined(separator: "\n")
            outcome.output.replace(/aged [^,]+/, with: "")
        default: break
        }
        return outcome
    }

    /// The output of `check` for an image.
    private struct Check: Decodable {
        struct Finding: Decodable {
            var code: String
            var severity: String
            var region: String?
            var first: UInt64?
            var table: String?
            var page: UInt64?
        }
        var findings: [Finding]

        /// Whether an error names a region, either by positions or by the damaged page.
        ///
        /// The page must belong to the region's queue, or to a table that every region needs. `queue` is the table of
        /// the region's queue: if the regions' rows cannot be read, only the table of a page is known.
        func names(_ region: String, queue: String?) -> Bool {
            findings.contains { found in
                guard found.severity == "error" else { return false }
                if found.region == region { return found.first != nil || found.page != nil }
                guard found.region == nil, found.page != nil else { return false }
                guard let table = found.table else { return true }
                return table == queue || Self.common.contains(table)
            }
        }

        private static let common = Set(PageWalk.lists + [Table.regions.name])
    }

    /// The errors in the output for a damaged image; none if everything is right or reported as damaged.
    ///
    /// `isInPlace` says whether the image differs from the store only by damaged pages.
    func faults(
        of image: Data,
        as file: String = dataFile,
        isInPlace: Bool,
        _ tally: inout RotTally
    ) throws -> [String] {
        let path = try write(image, as: file)
        defer { try? remove(path) }
        tally.images += 1
        var faults: [String] = []
        let check = try Tool.run(["check", path + "/store", "--level", "deep", "--format", "json"])
        if check.isSignalled { faults.append("check: signal \(check.status)") }
        let isClean = check.status == 0
        if !isClean, check.status != 65 { faults.append("check: \(check.status) \(check.errorOutput)") }
        if !isClean, check.output.contains(#""findings":[]"#) || check.output.isEmpty {
            faults.append("check names nothing: \(check.output)")
        }
        tally.add(isClean ? "clean to check" : "named by check")
        let shown = subcommands + others.indices.filter { ($0 + tally.images) % 2 == 0 }.map { others[$0] }
        let findings = (try? JSONDecoder().decode(Check.self, from: Data(check.output.utf8))) ?? Check(findings: [])
        for subcommand in shown { faults += try self.faults(of: subcommand, path, isClean: isClean, findings) }
        let touched = isInPlace && file == Self.dataFile ? reach.touched(by: image) : nil
        let costs = touched.map(RotCosts.entries) ?? .unknown
        faults += try recoverFaults(path, isClean: isClean, costs, &tally)
        faults += try replayFaults(path, isClean: isClean, findings, &tally)
        return faults
    }

    private func faults(of subcommand: [String], _ path: String, isClean: Bool, _ check: Check) throws -> [String] {
        let outcome = try Self.run(subcommand, path)
        let name = subcommand.joined(separator: " ")
        let right = said[subcommand] ?? ""
        if outcome.isSignalled { return ["\(name): signal \(outcome.status)"] }
        // If LMDB only counts its pages wrongly, all pairs are there, and `diff` finds no difference. The same holds
        // for a damaged page if the journal has removed all of its entries.
        let isCrashed = files["journal.0"] != nil
        if subcommand[0] == "diff", outcome.status == 0,
            let found = check.findings.first(where: {
                $0.severity == "error" && $0.region != nil && $0.code != "page.counts"
                    && !(isCrashed && $0.page != nil && $0.first == nil)
            })
        {
            return ["diff says that nothing differs, and check \(found)"]
        }
        guard outcome.status != 0 else {
            return outcome.output == right
                ? [] : ["\(name) is wrong and says nothing: \(Self.difference(outcome.output, right))"]
        }
        // `doctor` prints its findings on standard output.
        let isReported =
            !outcome.errorOutput.isEmpty || subcommand == ["doctor"] && outcome.output.contains(#""verdict":"fail""#)
        guard outcome.status == 65, isReported else { return ["\(name): \(outcome.status) \(outcome.errorOutput)"] }
        // The other output must be right. Only a line around it may say that something is missing.
        let known = Set(right.split(separator: "\n"))
        let strange = outcome.output.split(separator: "\n").filter {
            // A dump's first line names the blocks that it cannot read.
            !known.contains($0) && !(subcommand == ["doctor"] && $0.contains(#""verdict":"fail""#))
                && !(subcommand == ["dump"] && $0.hasPrefix(#"{"dump":"#))
        }
        let silent = isClean ? ["\(name) says 65, and check nothing: \(outcome.errorOutput)"] : []
        return silent + strange.map { "\(name) prints what was never there: \($0)" }
    }

    private static func difference(_ found: String, _ right: String) -> String {
        let (found, right) = (Set(found.split(separator: "\n")), Set(right.split(separator: "\n")))
        return "more: \(Array(found.subtracting(right)).prefix(3)), less: \(Array(right.subtracting(found)).prefix(3))"
    }

    private func replayFaults(
        _ path: String,
        isClean: Bool,
        _ check: Check,
        _ tally: inout RotTally
    ) throws -> [String] {
        let data = URL(fileURLWithPath: path + "/store/data.mdb")
        let image = try Data(contentsOf: data)
        let outcome = try Tool.run(["replay", path + "/store"], program: Tool.worker)
        var faults: [String] = []
        let lines = outcome.lines
        if lines.first?.hasPrefix("refused") == true, try Data(contentsOf: data) != image {
            faults.append("opening was refused, and the data file was touched")
        }
        if outcome.isSignalled {
            tally.died += 1
            if !lines.contains("open") { faults.append("opening: signal \(outcome.status)") }
            if isClean { faults.append("check found nothing, and replay died: signal \(outcome.status)") }
        } else if outcome.status != 0 {
            faults.append("replay: \(outcome.status) \(outcome.errorOutput)")
        }
        tally.add(lines.first.map { $0.hasPrefix("refused") ? $0 : "opened" } ?? "died at opening")
        if let first = lines.first, first.hasPrefix("refused"), first != "refused damaged" || isClean {
            faults.append("opening: \(first)")
        }
        let held = Set(lines.filter { $0.hasPrefix("held ") }.map { String($0.split(separator: " ")[1]) })
        if isClean, !held.isEmpty { faults.append("check found nothing, and \(held) are held up") }
        faults += stateFaults(lines, isSignalled: outcome.isSignalled)
        for (region, all) in entries {
            let got = lines.filter { $0.hasPrefix("entry \(region) ") && !$0.isOfSecondLife }
            let positions = got.compactMap { UInt64($0.split(separator: " ")[2]) }
            for (line, position) in zip(got, positions) where all[position] != line {
                faults.append("delivered: \(line)")
            }
            if !Self.isInOrder(lines, region, isHeld: held.contains(region)) {
                faults.append("out of order, or twice: \(region) \(positions)")
            }
            let missing = all.count - Set(positions).count
            guard missing > 0, !outcome.isSignalled, lines.contains("open") else { continue }
            if !check.names(region, queue: reach.tables[region]) {
                faults.append("\(region): \(missing) are missing, and check says \(check)")
            }
            guard !held.contains(region) else { continue }
            let told = lines.last { $0.hasPrefix("delivered \(region) ") }?.split(separator: " ") ?? []
            let before = replayed.last { $0.hasPrefix("delivered \(region) ") }?.split(separator: " ") ?? []
            let lost = (Int(told.dropFirst(2).first ?? "") ?? 0) - (Int(before.dropFirst(2).first ?? "") ?? 0)
            if lost != missing || told.last != "true" {
                faults.append("\(region): \(missing) are missing, and \(told) says so")
            }
        }
        guard !outcome.isSignalled, lines.contains("open") else { return faults }
        for line in lines where line.hasPrefix("appended ") {
            let region = String(line.split(separator: " ")[1])
            if line.hasSuffix(" 0") { faults.append("a new write is taken for an old one: \(line)") }
            let isThere = lines.contains { $0.hasPrefix("entry \(region) ") && $0.isOfSecondLife }
            if !isThere, !held.contains(region) { faults.append("an accepted write is gone: \(line)") }
        }
        return faults
    }
}

extension RotSubject {
    /// Whether the entries of a region came in order, and once.
    ///
    /// If damage blocks the region's queue, the acknowledgement of its last batch may have been refused. Then that
    /// batch is delivered again after the store was opened again.
    private static func isInOrder(_ lines: [String], _ region: String, isHeld: Bool) -> Bool {
        let lives = lines.split(separator: "again", maxSplits: 1).map { life in
            life.filter { $0.hasPrefix("entry \(region) ") && !$0.isOfSecondLife }
                .compactMap { UInt64($0.split(separator: " ")[2]) }
        }
        let isRising = lives.allSatisfy { life in zip(life, life.dropFirst()).allSatisfy { $0 < $1 } }
        guard lives.count == 2, let last = lives[0].last, let next = lives[1].first else { return isRising }
        return isRising && next + (isHeld ? batchEntries : 0) > last
    }

    /// The most entries in a batch of the worker that replays.
    private static let batchEntries: UInt64 = 16

    /// The wrong lines about the store's own state, and the missing ones that are not reported as unknown.
    private func stateFaults(_ lines: [String], isSignalled: Bool) -> [String] {
        func isOfState(_ line: String) -> Bool {
            ["epoch", "role", "event", "queue", "dead"].contains(String(line.prefix { $0 != " " }))
        }
        let known = Set(replayed)
        var faults = lines.filter { isOfState($0) && !known.contains($0) }.map { "wrong: \($0)" }
        guard !isSignalled, lines.contains("open") else { return faults }
        let said = Set(lines)
        for line in replayed where isOfState(line) && !said.contains(line) {
            let words = line.split(separator: " ")
            let reason =
                switch words[0] {
                case "event": "held history "
                case "queue": "held statistics "
                case "dead": "held dead letters of \(words[1]) "
                default: "held \(words[0]) "
                }
            if !lines.contains(where: { $0.hasPrefix(reason) }) { faults.append("left out: \(line)") }
        }
        return faults
    }
}

extension String {
    /// Whether a line is about an entry that the worker appended itself, in an incarnation that no workload uses.
    var isOfSecondLife: Bool {
        let words = split(separator: " ")
        return words.count > 4 && words[3...4] == ["us", "99"]
    }
}

struct RotFailure: Error, CustomStringConvertible {
    var description: String
    init(_ description: String) { self.description = description }
}

/// The results of all images.
struct RotTally: Sendable {
    var images = 0
    /// Processes that a signal ended while they wrote or read through LMDB.
    var died = 0
    private(set) var outcomes: [String: Int] = [:]

    mutating func add(_ outcome: String) { outcomes[outcome, default: 0] += 1 }

    var text: String {
        let words = outcomes.sorted { $0.key < $1.key }.map { "\($0.value) \($0.key)" }.joined(separator: ", ")
        return "\(images) images: \(words); ended by a signal in LMDB: \(died)"
    }
}
