import Holdfast
import HoldfastTextFormats
import TestSupport
import Testing

@testable import HoldfastServerAPI
@testable import HoldfastServerCore

@Suite("The roles of tokens", .throttled) struct RoleTests {
    /// The routes that a service may use to change something; only operators may use any other POST that does.
    private static let writes = ["/append", "/acknowledge", "/drain", "/heartbeat", "/lead", "/link"]

    @Test("each route refuses every role below its own, and only probes and the page need no token") func routes()
        async throws
    {
        let node = try await LocalAPI()
        for route in Route.all {
            let isOpen = ["/live", "/ready", "/health", "/", "/page.css", "/page.js"].contains(route.path)
            let reads = route.method == "GET" || ["/read", "/control"].contains(route.path)
            let needed: Role? = isOpen ? nil : reads ? .read : Self.writes.contains(route.path) ? .write : .operate
            for access in [APIRequest.Access.missingToken, .unknownToken] {
                #expect(await (node.ask(route.method, route.path, as: access).status == 401) != isOpen, "\(route.path)")
            }
            for role in Role.allCases {
                let status = await node.ask(route.method, route.path, as: .token(role, name: nil)).status
                #expect((status == 403) == (role < needed ?? .read), "\(route.method) \(route.path) as \(role)")
            }
        }
        await node.backend.close()
    }

    @Test("each operation of /control and /link refuses every role below its own") func operations() async throws {
        let node = try await LocalAPI()
        let (reads, writes) = (
            ["hello", "look", "health", "lead", "sync"],
            ["append", "ack", "heartbeat", "responded", "lease", "wal-start", "wal-append"]
        )
        for (kind, operation) in ControlOperation.all {
            // The unknown member keeps an admitted request from changing anything.
            let message = #"\#(kind) {"unknown":1}"#
            let needed: Role = reads.contains(kind) ? .read : writes.contains(kind) ? .write : .operate
            for role in Role.allCases {
                let status = await node.ask("POST", "/control", message, as: .token(role, name: nil)).status
                #expect(status == (operation.role == nil ? 400 : role < needed ? 403 : 200), "\(kind) as \(role)")
            }
            let linked = await node.ask("POST", "/link", message, as: .token(.write, name: nil)).text
            #expect(
                needed == .write || ["lead", "sync"].contains(kind) || linked.contains("a link takes only"),
                "\(kind): \(linked)"
            )
        }
        await node.backend.close()
    }

    @Test("a token can have a name, but a second token on its line is no name") func names() throws {
        let (first, second) = ("first-0123456789abcdef", "second-0123456789abcdef")
        let tokens = try #require(
            Tokens.parse(TextFile("read \(first)\noperate \(first) name=on-call # pager\n")).tokens
        )
        guard case .token(.operate, "on-call") = tokens.authenticate("bearer \(first)") else {
            Issue.record("The token has the wrong role or name.")
            return
        }
        #expect(Tokens.parse(TextFile("operate \(first) \(second)")).tokens == nil)
    }
}
