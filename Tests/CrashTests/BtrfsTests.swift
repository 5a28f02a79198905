import Foundation
import HoldfastTesting
import TestSupport
import Testing

@Suite("A store on btrfs", .throttled, .needsMount(.btrfs)) struct BtrfsTests {
    /// Runs a script on a new disk that has a store with one write, and returns the lines of its output.
    private func run(_ script: String) throws -> [String] {
        let directory = try TemporaryDirectory(in: MountedDisk.fastDirectory)
        let setup = """
            cd "$1/disk"; PATH=${2%/*}:$PATH
            holdfast init store --local us --regions us,eu >&2
            echo '{"key":"kept","value":"v"}' | holdfast append store --region eu >&2

            """
        let arguments = ["-ec", setup + script, "sh", directory.path, Tool.path()]
        let outcome = try MountedDisk.btrfs.run(in: directory.path, "/bin/sh", arguments)
        try #require(outcome.status == 0, "\(outcome.output)\(outcome.errorOutput)")
        return outcome.lines
    }

    @Test("each way to create a store or a ledger switches copy-on-write off") func new() throws {
        let lines = try run(
            """
            {
                mkdir compressed
                chattr +c compressed
                holdfast init compressed --local us --regions us,eu
                holdfast backup store --to backup
                holdfast restore backup --to restored --yes
                holdfast dump store | holdfast load loaded
                holdfast recover store --to recovered
                holdfast compact store --to compacted
                TestWorker receive ledger
            } >&2
            lsattr -l */*.mdb*
            """
        )
        #expect(Set(lines.map { $0.prefix { $0 != "/" } }).count == 8)
        #expect(lines.filter { !$0.contains("No_COW") } == [])
    }

    @Test("a store opens and acknowledges after another program has filled the disk") func full() throws {
        // btrfs releases some reserved space at each sync, so the disk is filled several times.
        let lines = try run(
            """
            for round in 1 2 3; do dd if=/dev/zero of=filler-$round bs=4k || sync -f .; done
            holdfast ack store --region eu --through 1 --format jsonl
            """
        )
        #expect(lines.first?.contains(#""acknowledged":1"#) == true)
    }

    @Test("doctor warns about copy-on-write until its advice has been followed", arguments: ["-c", "+c", "+m"])
    func advice(compression: String) throws {
        let lines = try run(
            #"""
            advice() { holdfast doctor 'old store' --format jsonl | sed -n 's/.*then run: \(chattr.*\)"}/\1/p'; }
            mkdir 'old store'
            chattr \#(compression) 'old store'
            cp --reflink=never store/* 'old store'
            commands=$(advice)
            test -n "$commands"
            sh -c "$commands" >&2
            echo '{"key":"later","value":"v"}' | holdfast append 'old store' --region eu >&2
            advice
            lsattr -l 'old store'/*.mdb | grep -c No_COW
            holdfast records 'old store' --region eu | grep -c -e kept -e later
            """#
        )
        #expect(lines == ["2", "2"])
    }
}
