#if Etcd
import Foundation
import HoldfastTesting
import TestSupport
import Testing

@Suite("The commands of 'Replicas on etcd'", .timeout(minutes: 5), .withServers, .integration(needs: "etcd"))
struct PageTests {
    /// The commands of a chapter.
    private func commands(_ chapter: String) throws -> String {
        let page = try String(
            contentsOf: Tool.source("Documentation/Replicas.md"),
            encoding: .utf8
        )
        let start = try #require(page.range(of: "\n## \(chapter)\n"))
        let open = try #require(page.range(of: "```sh\n", range: start.upperBound..<page.endIndex))
        let close = try #require(page.range(of: "\n```\n", range: open.upperBound..<page.endIndex))
        return String(page[open.upperBound..<close.lowerBound])
    }

    /// A number so that the ports with 1, 2 and 3 behind it are free.
    private func ports() throws -> Int {
        while true {
            let number = Int(try LoopbackPort.free()) / 10
            if (1...3).allSatisfy({ Conversation(UInt16(number * 10 + $0)) == nil }) { return number }
        }
    }

    @Test("the deployment with TLS and tokens starts as written, and refuses a client without them")
    func deployment() async throws {
        let etcd = try await EtcdCluster()
        let directory = try TemporaryDirectory()
        let program = URL(fileURLWithPath: Tool.path("holdfast-node"))
        let release = URL(fileURLWithPath: directory.appending(".build/release"))
        try FileManager.default.createDirectory(at: release, withIntermediateDirectories: true)
        try FileManager.default.createSymbolicLink(
            at: release.appending(path: "holdfast-node"),
            withDestinationURL: program
        )
        let ports = try ports()
        // Only the ports differ, because other programs may use those of the page.
        let page = try commands("TLS and tokens")
            .replacing("127.0.0.1:2379", with: etcd.endpoints[0]).replacing("127.0.0.1:700", with: "127.0.0.1:\(ports)")
        let script = """
            cd '\(directory.path)'; trap 'kill $(jobs -p); wait' EXIT
            ln -s '\(Tool.source("Packaging").path)' Packaging
            \(page)
            echo; curl -q -sk https://127.0.0.1:\(ports)1/state || echo "no certificate: $?"
            curl -q -s --cacert ca.crt --cert tls.crt --key tls.key https://127.0.0.1:\(ports)1/state
            """
        let outcome = try await Tool.runBeside(["-c", script], program: "/bin/bash")
        let said = Comment(rawValue: outcome.output + outcome.errorOutput)
        #expect(outcome.output.contains(#""region":"eu","accepted":1"#), said)
        #expect(outcome.output.contains(#""member":"r3""#), said)
        #expect(outcome.output.contains("no certificate: ") && outcome.output.contains(#""code":"unauthorized""#), said)
    }
}
#endif
