#if Etcd
import EtcdLog
import TestSupport
import ReplayStore
import Testing

@Suite("Wrong settings for etcd", .timeout(minutes: 5), .withServers, .integration(needs: "etcd"))
struct WrongServerTests {
    /// The message of the error of a read.
    private func message(_ configuration: EtcdConfiguration) async throws -> String {
        var configuration = configuration
        configuration.callTimeout = .seconds(2)
        let log = try EtcdLog(configuration)
        defer { Task { await log.close() } }
        do throws(HoldfastError) {
            _ = try await log.barrier()
            return "no error"
        } catch {
            return error.message
        }
    }

    /// Expects a message that names the endpoint, the cause, and the option to change.
    private func expect(_ endpoint: String, _ parts: String..., in message: String) {
        for part in [endpoint] + parts { #expect(message.contains(part), "\(message)") }
    }

    @Test("the error names a name without an address, a closed port, HTTP/1, and a web page")
    func wrongServer() async throws {
        let (old, page) = (try LoopbackScript.etcd("http1"), try LoopbackScript.etcd("page"))
        for (endpoint, cause) in [
            ("etcd.invalid:2379", "has no address"),
            ("127.0.0.1:\(try LoopbackPort.free())", "refuses connections"),
            (old.endpoint, "answers with HTTP/1"),
            (page.endpoint, "is not etcd"),
        ] {
            let message = try await message(EtcdConfiguration(endpoints: [endpoint]))
            expect(String(endpoint.split(separator: ":")[0]), cause, "--etcd", in: message)
        }
    }

    @Test("the error names the file to change if etcd and the log do not accept each other's certificates")
    func certificates() async throws {
        var options = EtcdCluster.Options()
        options.isEncrypted = true
        // The members talk to each other without TLS.
        let (cluster, plain) = (try await EtcdCluster(options), try await EtcdCluster())
        let files = try #require(cluster.certificates)
        var right = EtcdConfiguration(endpoints: cluster.endpoints)
        right.tls = .init(
            authorityPath: files.authority,
            certificatePath: files.certificate,
            privateKeyPath: files.key,
            serverName: files.name
        )
        let changes: [(cause: String, option: String, change: (inout EtcdConfiguration) -> Void)] = [
            ("authority", "--authority", { $0.tls?.authorityPath = files.stranger }),
            ("another name", "serverName", { $0.tls?.serverName = "other.test" }),
            ("another name", "serverName", { $0.tls?.serverName = nil }),
            (
                "client certificate",
                "--certificate",
                {
                    $0.tls?.certificatePath = nil
                    $0.tls?.privateKeyPath = nil
                }
            ),
            ("TLS", "--authority", { $0.tls = nil }),
        ]
        for (cause, option, change) in changes {
            var wrong = right
            change(&wrong)
            expect(cluster.endpoints[0], cause, option, in: try await message(wrong))
        }
        for endpoint in [plain.endpoints[0], cluster.peers[0]] {
            right.endpoints = [endpoint]
            expect(endpoint, "does not speak TLS", "peer port", "leave out tls", in: try await message(right))
        }
    }
}
#endif
