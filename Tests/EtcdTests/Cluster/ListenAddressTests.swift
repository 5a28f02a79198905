#if Etcd
import Foundation
@testable import HoldfastNode
@testable import HoldfastServerAPI
@testable import HoldfastServerCore
import HoldfastTesting
import ReplayStore
import TestSupport
import Testing

@Suite("The address of the HTTP API", .throttled) struct ListenAddressTests {
    @Test("an address that other machines reach without TLS or tokens is a problem") func exposed() throws {
        #expect(APIEndpoint.exposure(true, true) == nil)
        for (isEncrypted, isGuarded) in [(true, false), (false, true), (false, false)] {
            let text = try #require(APIEndpoint.exposure(isEncrypted, isGuarded))
            #expect(text.contains("no TLS") == !isEncrypted && text.contains("needs no token") == !isGuarded)
            let status = ClusterStatus(
                member: "r1",
                mode: "local",
                version: "",
                needsCredentials: false,
                exposure: text,
                diskDelay: DiskDelay(),
                appliedIndex: 1,
                lastIndex: 1,
                leader: "r1",
                epoch: 1
            )
            let problem = try #require(status.problems("http://r1:7001").first)
            #expect(problem.text.contains(text) && problem.next.contains("--http-tokens"))
        }
    }

    @Test("an address has brackets around IPv6, and a wrong one is refused") func notation() throws {
        for text in ["127.0.0.1:7001", "[::1]:7001", "r1.example.net:0"] {
            #expect(try ListenAddress(text).description == text)
        }
        for text in ["", "7001", ":7001", "::1:7001", "[]:7001", "r1:", "r1:70000", "r1:http"] {
            #expect(throws: (any Error).self) { try ListenAddress(text) }
        }
    }
}
#endif
