#if Etcd
import FoundationEssentials
@testable import HoldfastNode
import HoldfastPlatform
import HoldfastServerAPI
import HoldfastServerCore
import TestSupport

/// The HTTP receiver of a region, which refuses batches with the key `bad` until ``relent()`` is called.
final class Receiver: Sendable {
    let port: UInt16
    private let state: Shared
    private let task: Task<Void, any Error>

    /// The state that the server's task and the test share.
    private final class Shared: Sendable {
        let isStrict = Lock(true)
        let taken = Lock<[UInt64]>([])
    }

    private struct Write: Decodable {
        var sequence: UInt64
        var key: String
    }

    init() throws {
        port = try LoopbackPort.free()
        let state = Shared()
        let server = try APIServer(address: ListenAddress("127.0.0.1:\(port)")) { request in
            let lines = request.body.split(separator: UInt8(ascii: "\n"))
            guard let writes = try? lines.map({ try JSONDecoder().decode(Write.self, from: Data($0)) }) else {
                return APIResponse(status: 400)
            }
            if state.isStrict.withLock({ $0 }), writes.contains(where: { $0.key == "bad" }) {
                // A terminal's escape sequence, and a line that looks like one of the node's own log lines.
                return APIResponse(422, type: "text/plain", Array("no\u{1B}[2J\ncritical".utf8))
            }
            state.taken.withLock { $0 += writes.map(\.sequence) }
            return APIResponse(status: 200)
        }
        self.state = state
        task = Task { try await server.run() }
    }

    deinit { task.cancel() }

    /// The sequences of the accepted writes, in order.
    var taken: [UInt64] { state.taken.withLock { $0 } }

    /// Accepts every write from this moment on.
    func relent() { state.isStrict.withLock { $0 = false } }
}
#endif
