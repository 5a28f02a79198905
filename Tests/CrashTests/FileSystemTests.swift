import Foundation
import HoldfastPlatform
import HoldfastTesting
import TestSupport
import Testing

@Suite("The file system of a store", .throttled) struct FileSystemTests {
    private let directory: TemporaryDirectory
    private var store: String { directory.appending("store") }

    init() throws { directory = try TemporaryDirectory() }

    /// A test cannot mount these file systems, so a library replaces the system's answer about the file system.
    @Test(
        "a store on a network file system is refused, and no file is created or read there",
        arguments: Rounds.quarter([
            ("6969", "NFS"), ("FF534D42", "SMB"), ("FE534D42", "SMB"), ("01021997", "9P"), ("00C36400", "Ceph"),
            ("5346414F", "AFS"), ("01161970", "GFS2"), ("7461636F", "OCFS2"),
        ])
    )
    func network(magic: String, name: String) throws {
        let library = try Tool.library("statfs", in: directory.path)
        let initialize = ["init", store, "--local", "us", "--regions", "us,eu"]
        let told = ["LD_PRELOAD": library, "STATFS": magic]
        let refused = try Tool.run(initialize, environment: told)
        #expect(refused.status != 0 && !refused.isSignalled)
        #expect(refused.errorOutput.contains("network file system (\(name))"), "\(refused.errorOutput)")
        #expect(!FileManager.default.fileExists(atPath: store + "/data.mdb"))
        try #require(try Tool.run(initialize).status == 0)
        let line = #"{"origin":"us","incarnation":1,"sequence":1,"key":"k","value":"v"}"#
        let append = ["append", store, "--region", "eu"]
        #expect(
            try Tool.run(append, input: line, environment: told).errorOutput.contains("network file system (\(name))")
        )
        #expect(try Tool.run(append, input: line).status == 0)
    }

    @Test(
        "a store makes a journal, except on file systems that copy on write",
        arguments: [("EF53", true), ("9123683E", false), ("2FC12FC1", false), ("CA451A4E", false)]
    )
    func journal(magic: String, isMade: Bool) throws {
        let environment = [
            "LD_PRELOAD": try Tool.library("statfs", in: directory.path), "STATFS": magic,
            "HOLDFAST_FAULT": "\(FaultPoint.journalMake.rawValue):1",
        ]
        let work = ["work", store, directory.appending("promises"), "1", "0", "40", "leave"]
        let outcome = try Tool.run(work, program: Tool.worker, environment: environment)
        #expect(outcome.isSignalled == isMade, "the worker is killed when it makes a journal: \(outcome.errorOutput)")
    }

    @Test(
        "a store on an overlay file system causes a warning",
        .enabled(if: overlayRefusal == nil, "\(overlayRefusal ?? "")")
    )
    func overlay() throws {
        let subcommands = """
            "$2" init "$1/whole/store" --local us --regions us,eu && echo '{"origin":"us","sequence":1,"key":"k","value":"v"}' \
            | "$2" append "$1/whole/store" --region eu --incarnation 1 && "$2" check "$1/whole/store" --level deep
            """
        let outcome = try Self.onOverlay(directory, subcommands)
        #expect(outcome.status == 0, "\(outcome.errorOutput)")
        #expect(outcome.errorOutput.contains("overlayfs"))
    }

    @Test(
        "a receiver's store on an overlay file system causes a warning",
        .enabled(if: overlayRefusal == nil, "\(overlayRefusal ?? "")")
    )
    func ledgerOnOverlay() throws {
        let receive = #"printf 'us 1 1\n.\n' | "$3" receive "$1/whole/ledger""#
        let outcome = try Self.onOverlay(directory, receive)
        #expect(outcome.status == 0 && outcome.lines == ["R", "A 1"], "\(outcome.output)\(outcome.errorOutput)")
        #expect(outcome.errorOutput.contains("/whole/ledger'") && outcome.errorOutput.contains("overlayfs"))
    }

    /// Runs a script in a new mount namespace with an overlay at `$1/whole`; `$2` is the tool, `$3` the worker.
    private static func onOverlay(_ directory: TemporaryDirectory, _ script: String) throws -> Tool.Outcome {
        let mounting = """
            PATH=$PATH:/sbin:/usr/sbin; mkdir "$1/memory" "$1/whole" && mount -t tmpfs none "$1/memory" \
            && cd "$1/memory" && mkdir lower upper work \
            && mount -t overlay -o lowerdir=lower,upperdir=upper,workdir=work overlay "$1/whole" && cd /
            """
        let isolated = ["--mount"] + (getuid() == 0 ? [] : ["--user", "--map-root-user"])
        return try Tool.run(
            isolated + [
                "sh", "-c", mounting + " && " + script, "sh", directory.path, Tool.path(), Tool.worker,
            ],
            program: "/usr/bin/unshare"
        )
    }

    /// Why this system does not allow the tests to mount an overlay; nil if it does.
    private static let overlayRefusal: String? = {
        do {
            let outcome = try onOverlay(TemporaryDirectory(), "true")
            return outcome.status == 0 ? nil : outcome.errorOutput.trimmingCharacters(in: .whitespacesAndNewlines)
        } catch {
            return "\(error)"
        }
    }()
}
