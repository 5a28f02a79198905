#if Server
import Foundation
import HoldfastStoreTools
import HoldfastTesting
import TestSupport
import Testing

@Suite("Every subcommand by URL, on a node that has opened a store in each state", .throttled) struct StateByURLTests {
    /// Starts a node, runs the tool with its URL, and kills the node; a read also runs with the store's path.
    ///
    /// The long `--suspect-after` keeps the node's failure detector from changing the regions' states.
    private static let script = """
        tool=$0 store=$1/disk/store url=http://127.0.0.1:$2 directory=$1; shift 2
        cp -a "$directory/../store" "$store" && "$tool" region failover "$store" --suspect-after 1h > /dev/null || exit 99
        [ -z "$FILLS_DISK" ] || dd if=/dev/zero of="$directory/disk/filler" bs=4k 2> /dev/null
        "$tool-node" "$store" --listen "${url#http://}" 2> "$directory/node.log" < /dev/null & node=$!
        until "$tool" queues "$url" > /dev/null 2>&1; do kill -0 $node || exit 98; done
        run() { place=$1; shift; for word; do shift; [ "$word" != STORE ] || word=$place; set -- "$@" "$word"; done; "$tool" "$@"; }
        run "$url" "$@"; status=$?
        [ -z "$READS" ] || { run "$store" "$@" > "$directory/by-path"; echo $? > "$directory/status"; } 2> /dev/null
        kill -KILL $node; wait $node 2> /dev/null
        cp -a "$store" "$directory/left"; exit $status
        """

    /// The subcommands that refuse a URL.
    private static let needFiles = ["check", "compact", "restore", "load", "replay", "drain", "crashtest", "diff"]

    @Test("on a full disk, each subcommand does the same as with a path", .needsMount(.tmpfs))
    func fullDisk() throws { try subcommands(state: .onFullDisk) }

    @Test(
        "each subcommand does the same as with a path",
        arguments: StoreSetup.withoutMount.filter { $0.testDescription != "in use" }
    )
    func subcommands(state: StoreSetup) throws {
        let directory = try TemporaryDirectory(in: MountedDisk.fastDirectory)
        if case .files(let make) = state.making {
            try make(directory.appending("store"))
        } else {
            try state.content.make(directory.appending("store"))
        }
        let turn = try #require(StoreSetup.all.firstIndex { $0.testDescription == state.testDescription })
        let uses = SubcommandUse.all.filter { $0.command.contains("STORE") }
        for (number, use) in Rounds.sample(uses, step: 8, offset: turn).enumerated() {
            try check(use, state, in: directory.appending("\(number)"), equal: directory.appending("store"))
        }
    }

    private func check(_ use: SubcommandUse, _ state: StoreSetup, in directory: String, equal: String) throws {
        let comment: Comment = "\(state.testDescription): holdfast \(use.command)"
        let isFull = if case .onFullDisk = state.making { true } else { false }
        let paths = ["EQUAL": equal, "NEW": directory + "/new"]
        let commands = try use.commands(paths, shiftedFor: state.content == .restored ? equal : nil)
        let refusal: Int32? =
            use.needsClosed || Self.needFiles.contains(commands[0][0])
            ? 64 : isFull && use.needsRoom && use.kind == .changes ? 1 : nil
        var (after, status) = (state.content.facts, refusal ?? 0)
        do throws(SubcommandUse.Refusal) { try use.effect(&after) } catch { status = refusal ?? error.status }

        try FileManager.default.createDirectory(
            atPath: directory + (isFull ? "" : "/disk"),
            withIntermediateDirectories: true
        )
        defer { try? FileManager.default.removeItem(atPath: directory) }
        let flags = "FILLS_DISK=\(isFull ? "1" : "") READS=\(use.kind == .reads ? "1" : "")\n"
        let words = ["-c", flags + Self.script, Tool.path(), directory, "\(try LoopbackPort.free())"] + commands[0]
        var outcome =
            try isFull
            ? MountedDisk.tmpfs.run(in: directory, "/bin/sh", words, input: use.input)
            : Tool.run(words, input: use.input, program: "/bin/sh")
        if commands.count > 1, outcome.status == 0 { outcome = try Tool.run(commands[1], input: outcome.output) }

        if use.kind == .reads, refusal == nil {
            let (output, code) = (try text(directory + "/by-path"), try text(directory + "/status"))
            // By URL, doctor cannot examine the node's disk and the permissions of its files.
            if commands[0][0] != "doctor" {
                #expect(SubcommandUse.lasting(outcome.output) == SubcommandUse.lasting(output), comment)
                #expect("\(outcome.status)\n" == code, "\(comment): \(outcome.errorOutput)")
            }
            #expect(!outcome.output.isEmpty || output.isEmpty, comment)
        } else {
            #expect(outcome.status == status, "\(comment): \(outcome.errorOutput)")
        }
        let left = status == 0 && use.kind == .changes ? after : state.content.facts
        #expect(try StoreFacts(directory + "/left").differences(from: left) == [], comment)
        #expect(try StoreCheck.run(directory + "/left", level: .full).isClean, comment)
        if use.kind == .copies, status == 0 {
            #expect(try StoreFacts(directory + "/new").differences(from: after) == [], comment)
        }
    }

    private func text(_ path: String) throws -> String { try String(contentsOfFile: path, encoding: .utf8) }
}
#endif
