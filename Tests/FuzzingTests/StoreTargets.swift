import ArgumentParser
import Foundation
import Glibc
import Holdfast
import HoldfastBytes
import HoldfastPages
import HoldfastPlatform
import HoldfastStoreTools
import HoldfastTesting
import HoldfastZstd
import RegionFailover
import ReplayFormat
import ReplayStore
import TestSupport

@testable import HoldfastTool

/// The decoders of complete files: pages, stores and recovery; and the rows of a receiver's set.
enum StoreTargets {
    static let all: [FuzzTarget] = [pages, store, recover, appliedSet]

    /// Makes a target for the data file `file`, whose first inputs are the recipes `seeds`.
    static func target(
        _ name: String,
        allowance: Int,
        file: String = "data.mdb",
        seeds: [[UInt8]] = Recipe.plain,
        _ decode: @escaping @Sendable (_ path: String, _ recipe: [UInt8]) throws -> Bool
    ) -> FuzzTarget {
        FuzzTarget(
            name: name,
            allowance: allowance,
            seeds: { seeds },
            mutate: { mutator, corpus in Recipe.mutate(&mutator, corpus) },
            size: { Recipe.size($0) },
            share: 10,
            decode: { recipe in
                let directory = try TemporaryDirectory()
                let made = FileManager.default.createFile(
                    atPath: directory.appending(file),
                    contents: Data(try Recipe.file(recipe)),
                    attributes: [.posixPermissions: 0o600]
                )
                guard made else { throw Broken("no file") }
                return try decode(directory.path, recipe)
            }
        )
    }

    /// Every way to read the pages of a file.
    private static let pages = target("pages", allowance: 4 << 20) { path, _ in
        let file = try File(regular: path + "/data.mdb", O_RDONLY)
        if let salvaged = try? PageFile.salvaging(file) {
            for page in 0..<(try salvaged.pages()) {
                try? salvaged.forEachPair(ofLeaf: page, valueMax: 1 << 24) { _ in }
                _ = try? salvaged.paddedValue(at: page, valueMax: 1 << 24)
            }
        }
        guard let pages = try? PageFile(file) else { return false }
        var isWhole = true
        for slot in 0...1 {
            guard let meta = try? pages.meta(slot) else { continue }
            for depth in [PageWalk.Depth.branches, .trees, .values] {
                guard let walk = try? PageWalk(pages, meta, depth) else { continue }
                if slot == 0 { isWhole = isWhole && walk.findings.isEmpty }
            }
            guard let snapshot = try? PageSnapshot(pages, meta) else { continue }
            _ = try? snapshot.freePages()
            for (_, tree) in snapshot.tables { read(snapshot, tree) }
            _ = try? pages.isCurrent(meta)
        }
        return isWhole
    }

    private static func read(_ snapshot: PageSnapshot, _ tree: TreeRecord) {
        guard var cursor = try? snapshot.cursor(tree) else { return }
        while let found = try? cursor.next(), found {
            _ = try? cursor.value()
            _ = try? snapshot.value(of: cursor.key, in: tree)
        }
    }

    /// A check of a store, and the reads of the read subcommands.
    private static let store = target("store", allowance: 8 << 20) { path, recipe in
        let report: StoreCheck.Report
        do throws(HoldfastError) {
            report = try StoreCheck.run(path, level: .deep)
        } catch {
            guard !error.message.isEmpty else { throw Broken("no message") }
            return false
        }
        // Run one subcommand for each input: parsing and printing take longer than the reads.
        let sum = recipe.reduce(0) { $0 + Int($1) }
        try run(subcommands[sum % subcommands.count], path)
        return report.isClean
    }

    private static let subcommands = [
        "info", "info --format prometheus", "queues", "snapshot", "history", "lost --values hex", "dlq list",
        "dlq export", "digest", "dump", "records", "records --reverse --limit 5", "region status us", "doctor",
        "diff", "queues --format table", "history --format table", "lost --format table",
    ]

    /// Runs a read subcommand in this process; it may refuse the store.
    private static func run(_ subcommand: String, _ path: String) throws {
        var words = subcommand.split(separator: " ").map(String.init)
        words.insert(path, at: ["dlq", "region"].contains(words[0]) ? 2 : 1)
        if subcommand == "diff" { words.append(path) }
        try TextTargets.wait { [words] in
            var command: any ParsableCommand
            do {
                command = try HoldfastTool.parseAsRoot(words)
            } catch {
                throw Broken("'\(subcommand)' is no subcommand: \(error)")
            }
            do {
                if var asynchronous = command as? any AsyncParsableCommand {
                    try await asynchronous.run()
                } else {
                    try command.run()
                }
            } catch {
                // The subcommand refused the store.
            }
        }
    }

    /// A recovery, and a check of the new store.
    private static let recover = target("recover", allowance: 8 << 20) { path, _ in
        let place = try TemporaryDirectory()
        let made = place.appending("made")
        let now = Timestamp(milliseconds: 1_700_000_100_000)
        let report: StoreRecover.Report
        do throws(HoldfastError) {
            report = try StoreRecover.run(
                path,
                to: made,
                knowing: StoreRecover.Overrides(local: "us", epoch: 1),
                now: now
            )
        } catch {
            guard !error.message.isEmpty else { throw Broken("no message") }
            return false
        }
        guard try StoreCheck.run(made, level: .deep).isClean else { throw Broken("what was recovered is not whole") }
        // The events of one fixture have epochs that its controller never had.
        return report.isComplete || report.isControllerNew
    }

    /// The rows of a receiver's own table: 26 bytes each, with kind, origin, incarnation, first and last.
    private static let appliedSet = FuzzTarget(
        name: "applied-set",
        allowance: 1 << 20,
        seeds: {
            var bytes: [UInt8] = []
            for (kind, origin, numbers) in [
                (1, 0, [2, 0, 5]), (0, 0, [2, 7, 9]), (0, 0, [3, 1, 4]), (0, 1, [0, 0, 0]),
            ]
                as [(UInt8, UInt8, [UInt64])]
            {
                bytes += [kind, origin]
                for number in numbers { bytes.append(bigEndian: number) }
            }
            return [bytes]
        },
        decode: { input in
            let rows = stride(from: 0, to: input.count - 25, by: 26).map { start in
                let bytes = input[start..<(start + 26)]
                func number(_ index: Int) -> UInt64 { Array(bytes).span.bigEndian(at: 2 + 8 * index) }
                return AppliedRow(
                    kind: bytes[start] % 2 == 0 ? .range : .floor,
                    origin: ["us", "eu", "ap"][Int(bytes[start + 1]) % 3],
                    incarnation: number(0),
                    first: number(1),
                    last: number(2)
                )
            }
            guard var set = try? AppliedSet(rows) else { return false }
            guard Set(set.rows) == Set(rows), set.takeChanges().isEmpty else { throw Broken("it holds other rows") }
            for row in rows {
                let identity = WriteIdentity(
                    origin: row.key.origin,
                    incarnation: row.key.incarnation,
                    sequence: row.last
                )
                if row.key.kind == .range, set.standing(of: identity) != .applied { throw Broken("it forgot one") }
                let next = WriteIdentity(
                    origin: row.key.origin,
                    incarnation: row.key.incarnation,
                    sequence: row.last &+ 1
                )
                if set.standing(of: next) == .new, (try? set.insert([next]))?.count != 1 {
                    throw Broken("it took none")
                }
            }
            guard (try? AppliedSet(set.rows)) != nil else { throw Broken("its rows are refused") }
            return true
        }
    )
}
