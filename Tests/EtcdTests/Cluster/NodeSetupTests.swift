#if Etcd
import Foundation
import Glibc
import HoldfastPlatform
import HoldfastTesting
import TestSupport
import Testing

@Suite(
    "A replica in real setups",
    .serialized,
    .timeout(minutes: 5),
    .withServers,
    .integration(needs: "etcd and nginx")
)
struct NodeSetupTests {
    private static let deployment = #"{"local":"us","regions":["us","eu"],"suspectAfterMs":3600000}"#

    private func node(_ options: [String]) throws -> Tool.Outcome {
        let directory = try TemporaryDirectory()
        let node = [Tool.path("holdfast-node"), directory.appending("r"), "--name", "r"]
        // A replica that starts in spite of a fault would wait for etcd forever.
        return try Tool.run(["20"] + node + options, program: "/usr/bin/timeout")
    }

    @Test("an invalid name is refused before anything is created") func name() async throws {
        let directory = try TemporaryDirectory()
        let words = [directory.appending("r"), "--name", "r 1", "--etcd", "127.0.0.1:\(try LoopbackPort.free())"]
        let outcome = try await Tool.runBeside(words, program: Tool.path("holdfast-node"))
        #expect(
            outcome.status == 64 && outcome.errorOutput.contains("--name")
                && !FileSystem.exists(directory.appending("r"))
        )
    }

    @Test("a key for etcd without its certificate is refused, so that nothing is sent unencrypted")
    func keyAlone() async throws {
        let directory = try TemporaryDirectory()
        let words = [directory.appending("r"), "--name", "r1", "--etcd", "127.0.0.1:\(try LoopbackPort.free())"]
        let key = ["--key", directory.appending("key.pem"), "--listen", "127.0.0.1:\(try LoopbackPort.free())"]
        // A node that accepts the options waits for etcd without end.
        let outcome = try await Tool.runBeside(
            ["20", Tool.path("holdfast-node")] + words + key,
            program: "/usr/bin/timeout"
        )
        #expect(outcome.status != 0 && outcome.errorOutput.contains("give both or neither"), "\(outcome.errorOutput)")
    }

    @Test("the tool reads every acknowledged write, and says when the replica cannot confirm that") func reads()
        async throws
    {
        let cluster = try await NodeCluster(members: 1, replicas: 2)
        try await cluster.ask(0, "POST", "/configure", body: Self.deployment)
        let (path, backups) = (cluster.nodes[1].path, try TemporaryDirectory())
        for (count, command) in zip(1..., ["queues", "info", "backup", "dump", "queues", "info"]) {
            try await cluster.ask(0, "POST", "/append?region=eu", body: ToolStore.lines(count...count))
            let outcome = try await Tool.runBeside(
                [command, path] + (command == "backup" ? ["--to", backups.path] : [])
            )
            #expect(outcome.output.contains(#""entries":\#(count),"#) && outcome.status == 0, "\(command): \(outcome)")
        }
        cluster.nodes[1].signal(SIGSTOP)
        let records = try await Tool.runBeside(["records", path])
        #expect(records.lines.count == 6 && records.errorOutput.contains("may lack writes"), "\(records.errorOutput)")
    }

    @Test("a region that is added later gets its writes, over TLS and with a token") func added() async throws {
        let (region, directory) = (try await TLSRegion(), try TemporaryDirectory())
        try "Authorization: Bearer secret\r\n".write(
            toFile: directory.appending("headers"),
            atomically: false,
            encoding: .utf8
        )
        let files = region.certificates
        let cluster = try await NodeCluster(
            members: 1,
            replicas: 1,
            [
                "--region", "eu=http://127.0.0.1:1/", "--region", "ap=\(region.address)\r", "--region-headers",
                "ap=\(directory.appending("headers"))", "--region-authority", "ap=\(files.authority)",
                "--region-certificate", "ap=\(files.certificate)", "--region-key", "ap=\(files.key)",
                "--snapshot-every", "1MiB", "--http-stall", "1min",
            ]
        )
        try await cluster.ask(0, "POST", "/configure", body: Self.deployment)
        try await cluster.ask(0, "POST", "/append?region=eu", body: ToolStore.lines(1...1))
        // The replay is running once it has failed to reach eu.
        try await poll { cluster.nodes[0].log.contains("A send failed") }
        try await cluster.ask(0, "POST", "/configure", body: #"{"regions":["us","eu","ap"]}"#)
        try await cluster.ask(0, "POST", "/append?region=ap", body: ToolStore.lines(1...3))
        try await poll {
            String(decoding: try await cluster.ask(0, "GET", "/state").body, as: UTF8.self).contains(
                #""acknowledged":3"#
            )
        }
        withExtendedLifetime(region) {}
    }

    @Test("a repeated option, or an address with a comment, is refused") func options() throws {
        let (etcd, region) = (["--etcd", "127.0.0.1:1"], "eu=http://127.0.0.1:1/")
        for options in [
            etcd + ["--etcd", "127.0.0.1:2"], etcd + ["--region", region + "a", "--region", region + "b"],
            etcd + ["--region", region + " # old"], ["--etcd", "127.0.0.1:1 # old"],
            etcd + ["--advertise", "http://localhost:1 # old"], etcd + ["--region-headers", "eu=headers"],
        ] {
            #expect(try node(options).status == 64, "\(options)")
        }
    }

    @Test("a certificate that the replica's own client rejects is refused at the start") func certificates() throws {
        let directory = try TemporaryDirectory()
        let files = try EtcdCertificates(in: directory.appending("certificates"))
        let (certificate, key) = (directory.appending("ed.pem"), directory.appending("ed.key"))
        let request = [
            "req", "-x509", "-newkey", "ed25519", "-nodes", "-subj", "/CN=r", "-out", certificate, "-keyout", key,
        ]
        try #require(try Tool.run(request, program: "/usr/bin/openssl").status == 0)
        for (authority, certificate, key, cause) in [
            (certificate, certificate, key, "Ed25519"),
            (files.stranger, files.certificate, files.key, "does not accept"),
        ] {
            let outcome = try node([
                "--etcd", "127.0.0.1:1", "--http-authority", authority, "--http-certificate", certificate, "--http-key",
                key,
            ])
            #expect(outcome.status == 64 && outcome.errorOutput.contains(cause), "\(outcome.errorOutput)")
        }
    }

    @Test("an edit revokes a token however the file is saved, and a valid token works through a proxy")
    func tokens() async throws {
        let cluster = try await GuardedNodes(replicas: 1)
        var old = GuardedNodes.tokens[2].token
        let proxied = ["-H", "Host: holdfast.example", "-H", "Origin: https://other.example"]
        #expect(try await cluster.ask(0, "state", token: old, proxied).status == 200)
        #expect(try await cluster.ask(0, "state", proxied).status == 403)
        for (variant, invalid) in [(1, ""), (3, "admin\n")] {
            let new = "variant-\(variant)-0123456789abcdef"
            let bytes = SavedText.variants(of: "# operate \(old)\noperate \(new) # on call\n" + invalid)[variant]
            try Data(bytes).write(to: URL(fileURLWithPath: cluster.tokensPath), options: .atomic)
            try await poll { try await cluster.ask(0, "state", token: new).status == 200 }
            #expect(try await cluster.ask(0, "state", token: old).status == 401)
            old = new
        }
        #expect(try await cluster.ask(0, "status", token: old).text.contains("line 3 is not"))
    }

    @Test("idle clients leave file descriptors to the replica, and the tool gets in") func descriptors() async throws {
        let cluster = try await NodeCluster(members: 1, replicas: 1)
        try await cluster.ask(0, "POST", "/configure", body: Self.deployment)
        let node = cluster.nodes[0]
        let process = try #require(node.processID)
        try #require(try Tool.run(["--pid", "\(process)", "--nofile=100"], program: "/usr/bin/prlimit").status == 0)
        let script = "for _ in $(seq 150); do exec {fd}<>/dev/tcp/127.0.0.1/\(node.port); done; read"
        let (clients, input) = (Tool.process(["-c", script], program: "/bin/bash"), Pipe())
        clients.standardInput = input
        try clients.run()
        try await poll { node.log.contains("too many files are open") }
        #expect(try FileSystem.names(in: "/proc/\(process)/fd").count <= 80)
        #expect(try await Tool.runBeside(["region", "pause", node.path, "eu"]).status == 0)
        try input.fileHandleForWriting.close()
        try await cluster.ask(0, "GET", "/state")
    }
}
#endif
