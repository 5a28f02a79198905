import Holdfast
import HoldfastTesting
import HoldfastTextFormats
import Logging
import TestSupport
import Testing

@testable import HoldfastServerAPI
@testable import HoldfastServerCore

/// The API of a local node with the regions us, eu and ap, without a server.
struct LocalAPI {
    let directory: TemporaryDirectory
    let backend: LocalBackend
    private let api: NodeAPI

    init(_ server: ServerState = ServerState(address: "http://localhost:7001", version: "0")) async throws {
        directory = try TemporaryDirectory()
        backend = try await LocalBackend("local", at: directory.appending("store"), options: .small)
        api = NodeAPI(backend, Receivers([:])) { server }
        try await must("POST", "/configure", #"{"local":"us","regions":["us","eu","ap"],"suspectAfterMs":3600000}"#)
    }

    var target: any ControlTarget { get throws { try #require(backend.target) } }

    func ask(_ method: String, _ path: String, _ body: String = "", as access: APIRequest.Access = .unrestricted) async
        -> (status: Int, text: String)
    {
        var request = APIRequest(method, path, from: "127.0.0.1", body: Array(body.utf8))
        request.access = access
        let response = await api.respond(to: request)
        guard case .bytes(let bytes) = response.body else { return (response.status, "") }
        return (response.status, String(decoding: bytes, as: UTF8.self))
    }

    @discardableResult
    func must(_ method: String, _ path: String, _ body: String = "") async throws -> String {
        let (status, text) = await ask(method, path, body)
        try #require(status == 200, "\(method) \(path): \(text)")
        return text
    }
}
