import Foundation
import Holdfast
import HoldfastTesting
import TestSupport
import Testing

@Suite("Shell completion", .throttled) struct CompletionTests {
    /// The completions that bash offers at the end of `line`, from the script that the tool generates.
    private func bash(_ line: [String], in directory: TemporaryDirectory) throws -> [String] {
        let script = directory.appending("holdfast.bash")
        try Tool.run(["--generate-completion-script", "bash"]).output
            .write(toFile: script, atomically: true, encoding: .utf8)
        let complete = """
            . "$1"; shift
            COMP_WORDS=("$@") COMP_CWORD=$(($# - 1)) COMP_LINE="$*" COMP_POINT=${#COMP_LINE}
            _holdfast "$1" "${COMP_WORDS[COMP_CWORD]}" "${COMP_WORDS[COMP_CWORD - 1]}"
            printf '%s\\n' "${COMPREPLY[@]}"
            """
        let outcome = try Tool.run(["-c", complete, "bash", script, Tool.path()] + line, program: "/bin/bash")
        #expect(outcome.status == 0 && outcome.errorOutput.isEmpty, "\(outcome.errorOutput)")
        return outcome.lines.filter { !$0.isEmpty }
    }

    /// The store's files with their content and their times.
    private func files(_ path: String) throws -> [String: [String]] {
        let names = try FileManager.default.contentsOfDirectory(atPath: path).filter { $0 != "control.sock" }
        return try Dictionary(
            uniqueKeysWithValues: names.map { name in
                let attributes = try FileManager.default.attributesOfItem(atPath: "\(path)/\(name)")
                let content = try Data(contentsOf: URL(fileURLWithPath: "\(path)/\(name)"))
                return (name, ["\(attributes[.modificationDate] ?? "")", "\(content.hashValue)"])
            }
        )
    }

    @Test("bash completes the regions of the store on the command line, also while a process has it open")
    func regions() async throws {
        let store = try ToolStore()
        let controller = try await RegionFailoverController.open(at: store.path, options: .testing())
        let before = try files(store.path)
        for line in [
            ["records", store.path, "--region", ""], ["region", "pause", store.path, ""],
            ["region", "status", "'\(store.path)'", ""], ["dlq", "drop", store.path, "--region", ""],
        ] {
            #expect(try bash(line, in: store.directory) == ["ap", "eu", "us"], "\(line)")
        }
        #expect(try bash(["records", store.path, "--region", "e"], in: store.directory) == ["eu"])
        #expect(try files(store.path) == before)
        await controller.close()
    }

    @Test("without a readable store, there are no completions and no errors") func noStore() throws {
        let store = try ToolStore()
        let damaged = store.directory.appending("damaged")
        try FileManager.default.createDirectory(atPath: damaged, withIntermediateDirectories: true)
        try Data(repeating: 7, count: 9000).write(to: URL(fileURLWithPath: damaged + "/data.mdb"))
        for path in [damaged, store.directory.appending("nope"), "/etc/passwd", "''"] {
            #expect(try bash(["records", path, "--region", ""], in: store.directory).isEmpty, "\(path)")
        }
    }
}
