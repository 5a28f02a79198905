import Foundation
import Holdfast
import HoldfastHTTP
import HoldfastTesting
import TestSupport
import Testing

@Suite("Delivery over TLS and HTTP/2", .timeout(minutes: 5), .throttled, .integration(needs: "nginx and openssl"))
struct TLSDeliveryTests {
    private static let token = ["Authorization": "Bearer secret"]

    private let region: TLSRegion
    private let url: URL
    private let tls: HTTPClientTLS

    init() async throws {
        region = try await TLSRegion()
        url = try #require(URL(string: region.address))
        let files = region.certificates
        tls = HTTPClientTLS(
            authorityPath: files.authority,
            certificatePath: files.certificate,
            privateKeyPath: files.key
        )
    }

    @Test("after a request that was abandoned, the next one opens a new connection") func deadConnection() async throws
    {
        let sink = HTTPSink(url: url, headers: Self.token, tls: tls)
        try await sink.probe()
        try await sink.probe()
        #expect(try region.relay.tell("count").first == 1)
        try region.relay.tell("lose")
        // A link gives up after ten seconds of silence. It shares the sink's connection.
        await #expect(throws: RegionUnavailable.self) { try await HTTPLink(urls: [url], tls: tls).send([1]) }
        try await sink.probe()
        #expect(try region.relay.tell("count").first == 1)
    }

    @Test("a missing certificate or token, or a wrong authority, is named and blames no write") func refused()
        async throws
    {
        var (anonymous, distrusting) = (tls, tls)
        (anonymous.certificatePath, anonymous.privateKeyPath) = (nil, nil)
        distrusting.authorityPath = region.certificates.stranger
        for (sink, cause) in [
            (HTTPSink(url: url, headers: Self.token, tls: anonymous), "needs a valid client certificate"),
            (HTTPSink(url: url, tls: tls), "check the token"),
            (HTTPSink(url: url, headers: Self.token, tls: distrusting), "SSL certificate problem"),
        ] {
            let error = await #expect(throws: RegionUnavailable.self) { try await sink.exchange([1], for: nil) }
            #expect(error?.description.contains(cause) == true, "\(String(describing: error))")
        }
    }

    @Test("the tool delivers with PEM files as editors save them, and with SSL_CERT_FILE") func tool() throws {
        let (store, files) = (try ToolStore(), region.certificates)
        func replay(_ number: Int, _ options: [String], _ environment: [String: String] = [:]) throws {
            try store.run("append", "--region", "eu", input: ToolStore.lines(number...number))
            let outcome = try Tool.run(
                ["replay", store.path, "--region", "eu", "--once", "--give-up-after", "1min", "--post", region.address]
                    + options,
                environment: environment.merging(["HOLDFAST_HEADERS": "Authorization: Bearer secret"]) { $1 }
            )
            try #require(outcome.status == 0, "\(number): \(outcome.errorOutput)")
        }
        try replay(100, ["--certificate", files.certificate, "--key", files.key], ["SSL_CERT_FILE": files.authority])
        let variants = try [files.authority, files.certificate, files.key].map {
            SavedText.variants(of: try String(contentsOfFile: $0, encoding: .utf8))
        }
        for number in variants[0].indices {
            let options = try zip(["authority", "certificate", "key"], variants).flatMap { name, variants in
                try Data(variants[number]).write(to: URL(fileURLWithPath: store.directory.appending(name)))
                return ["--\(name)", store.directory.appending(name)]
            }
            try replay(number + 1, options)
        }
    }
}
