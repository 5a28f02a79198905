import HoldfastTesting
import TestSupport
import Testing

@Suite("The examples on the landing pages of the API reference", .throttled) struct ReferenceTests {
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

    @Test("each example prints what its page says", arguments: standalone) func output(example: Example) async throws {
        try await check(example)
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
