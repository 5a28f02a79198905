import HoldfastTesting
import TestSupport
import Testing

@Suite("The examples of the API reference", .throttled) struct ReferenceTests {
    private static let source = "ReferenceExamples.swift"
    private static let raftPage = page("RaftApply", in: "Replication/")
    private static let standalone = [
        Example(name: "readme1", file: page("Holdfast"), run: readme1),
        Example(name: "testing1", file: page("HoldfastTesting", in: "Testing/"), run: testing1),
        Example(name: "regionFailover1", file: page("RegionFailover"), source: source, run: regionFailover1),
        Example(name: "raftApply1", file: raftPage, source: "ReplicationExamples.swift", run: raftApply1),
        Example(name: "raftApply2", file: raftPage, source: "ReplicationExamples.swift", run: raftApply2),
    ]

    private static func page(_ product: String, in folder: String = "") -> String {
        "Sources/\(folder)\(product)/\(product).docc/\(product).md"
    }

    private func check(_ example: Example, server: String = "") async throws {
        try example.checkText()
        try await $serverAddress.withValue(server) { try await example.checkOutput() }
    }

    @Test("each example on a landing page prints what the page says", arguments: standalone)
    func output(example: Example) async throws {
        try await check(example)
    }

    @Test("each Swift block of a doc comment has an identical compiled copy, and each copy has such a block")
    func comments() throws {
        let documented = try CommentExample.documented()
        let compiled = try CommentExample.compiled()
        #expect(documented.count > 30)
        for block in documented where block.language != "text" {
            #expect(block.language == "swift", "mark the block at \(block.place) as swift or as text")
            let isCompiled = compiled.contains { $0.lines == block.lines }
            #expect(isCompiled, "copy the block at \(block.place) to CommentExampleTests or CommentExamples")
        }
        for example in compiled {
            let isDocumented = documented.contains { $0.lines == example.lines }
            #expect(isDocumented, "no doc comment has the example at \(example.place)")
        }
    }

    @Test("that of HoldfastHTTP delivers to a server", .needsPython) func http() async throws {
        let directory = try TemporaryDirectory()
        let region = try LoopbackRegion(directory.appending("region"))
        defer { withExtendedLifetime((directory, region)) {} }
        let page = Self.page("HoldfastHTTP", in: "HTTP/")
        let example = Example(name: "holdfastHTTP1", file: page, source: Self.source, run: holdfastHTTP1)
        try await check(example, server: region.address + "/200")
    }

    #if GRDB
    @Test("that of HoldfastGRDB confirms a write") func grdb() async throws {
        let page = Self.page("HoldfastGRDB")
        try await check(Example(name: "holdfastGRDB1", file: page, source: Self.source, run: holdfastGRDB1))
    }
    #endif

    #if Etcd
    @Test("that of EtcdLog runs on a real etcd", .integration(needs: "etcd")) func etcd() async throws {
        let cluster = try await EtcdCluster()
        defer { withExtendedLifetime(cluster) {} }
        let page = Self.page("EtcdLog", in: "Replication/")
        let example = Example(name: "etcdLog1", file: page, source: Self.source, run: etcdLog1)
        try await check(example, server: cluster.endpoints[0])
    }
    #endif
}
