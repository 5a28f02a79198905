import Foundation
import HoldfastTesting
import TestSupport
import Testing

@Suite("An LMDB with another file format", .throttled) struct NewerLMDBTests {
    private let directory: TemporaryDirectory

    init() throws { directory = try TemporaryDirectory(in: MountedDisk.fastDirectory) }

    /// Runs a script in the test's directory, with the programs of this build on its path.
    private func run(_ script: String) throws -> Tool.Outcome {
        let arguments = ["-ec", #"cd "$1"; PATH=${2%/*}:$PATH; "# + script, "sh", directory.path, Tool.path()]
        return try Tool.run(arguments, program: "/bin/sh")
    }

    @Test("a loaded LMDB 1.0 is refused by name, and no file is created or changed") func loaded() throws {
        let library = try Tool.library("newer_lmdb", in: directory.path)
        let prepared = try run(
            """
            holdfast init store --local us --regions us,eu
            holdfast backup store --to backup
            holdfast dump store >dump
            TestWorker receive ledger
            echo '{"key":"k","value":"v"}' >write
            """
        )
        try #require(prepared.status == 0, "\(prepared.errorOutput)")
        let listing = #"find . -mindepth 1 -printf '%p %s %T@\n' | sort"#
        let before = try run(listing).output
        let commands = [
            "holdfast init new --local us --regions us,eu", "holdfast append store --region eu <write",
            "holdfast compact store --in-place --yes --wait 1s", "holdfast compact store --to new",
            "holdfast backup store --to new",
            "holdfast restore backup --to new --yes", "holdfast load new <dump", "holdfast recover store --to new",
            "holdfast doctor store", "TestWorker receive ledger", "TestWorker receive new",
        ]
        for command in commands {
            let outcome = try run("LD_PRELOAD='\(library)' \(command) 2>&1")
            #expect(outcome.status != 0 && outcome.output.contains("LMDB 1.0.4"), "\(command): \(outcome.output)")
            #expect(try run(listing).output == before, "\(command)")
        }
    }

    @Test(
        "the build accepts only the header of a 0.9 release",
        arguments: [([0, 9, 24], true), ([0, 9, 38], true), ([0, 9, 90], false), ([1, 0, 4], false)]
    )
    func header(version: [Int], isAccepted: Bool) throws {
        let macros = zip(["MAJOR", "MINOR", "PATCH"], version).map { "#define MDB_VERSION_\($0) \($1)\n" }
        try macros.joined().write(toFile: directory.appending("lmdb.h"), atomically: false, encoding: .utf8)
        let outcome = try run("cc -E -I. '\(Tool.source("Sources/Support/CLMDB/shim.h").path)'")
        #expect((outcome.status == 0) == isAccepted)
        #expect(outcome.errorOutput.contains("Holdfast needs LMDB 0.9") != isAccepted)
    }
}
