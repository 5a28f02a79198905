#if Etcd
internal import GRPCCore
internal import GRPCNIOTransportHTTP2Posix
internal import GRPCProtobuf
internal import HoldfastPlatform
internal import NIOCore
internal import ReplayStore
internal import SwiftProtobuf
internal import Synchronization

/// The gRPC connection to one member of the etcd cluster.
///
/// The client connects on first use, and reconnects after a lost connection. If the member responds to no call for
/// several seconds, the client is replaced with a new one, which also resolves the member's host name again.
final class Connection: Sendable {
    typealias Client = GRPCClient<HTTP2ClientTransport.Posix>

    private struct Live: Sendable {
        let client: Client
        /// The task that runs the client's connections until the client is shut down.
        let task: Task<Void, Never>
    }

    private struct State {
        var live: Live?
        /// The start of the earliest failed call since the member last responded.
        var silentSince: ContinuousClock.Instant?
        var patience = Connection.patience.first
        var clusterID: UInt64?
        var isClosed = false
    }

    /// How long a member may be unresponsive before its client is replaced; the time doubles with each replacement.
    private static let patience = (first: Duration.seconds(3), last: Duration.seconds(30))
    /// The size limit of a response, in bytes; a page of 32 entries of 1 MiB fits.
    private static let responseBytesMax = 64 << 20

    let endpoint: Endpoint
    private let tls: EtcdConfiguration.TLS?
    private let loop: any EventLoop
    private let state = Lock(State())

    init(_ endpoint: Endpoint, tls: EtcdConfiguration.TLS?, on loop: any EventLoop) {
        self.endpoint = endpoint
        self.tls = tls
        self.loop = loop
    }

    /// The cluster ID in the member's last response to a read or a transaction; nil after a call without a response.
    var clusterID: UInt64? { state.withLock { $0.clusterID } }

    /// Calls a unary method.
    ///
    /// - Throws: ``CallFailure``.
    func call<Request: Message, Reply: Message>(
        _ method: Method<Request, Reply>,
        _ request: Request,
        _ call: Call
    ) async throws -> Reply {
        let reply: Reply = try await attempt { client, sent in
            try await client.clientStreaming(
                request: StreamingClientRequest(metadata: call.metadata) { writer in
                    sent.set()
                    try await writer.write(request)
                },
                descriptor: method.descriptor,
                serializer: ProtobufSerializer<Request>(),
                deserializer: ProtobufDeserializer<Reply>(),
                options: Self.options(call.timeout)
            ) { try $0.message }
        }
        if let id = method.clusterID?(reply) { state.withLock { $0.clusterID = id } }
        return reply
    }

    /// Calls a streaming method, and passes the response stream to `body`; the call ends when `body` returns.
    ///
    /// The request stream stays open until then, because a proxy may close the response stream when the request ends.
    ///
    /// - Throws: ``CallFailure``, or a `HoldfastError` that `body` throws.
    func stream<Request: Message, Reply: Message, Result: Sendable>(
        _ method: Method<Request, Reply>,
        request: Request,
        options call: Call,
        _ body: @escaping @Sendable (ResponseStream<Reply>) async throws -> Result
    ) async throws -> Result {
        try await attempt { client, sent in
            try await client.bidirectionalStreaming(
                request: StreamingClientRequest(metadata: call.metadata) { writer in
                    sent.set()
                    try await writer.write(request)
                    // Keep the stream open. A cancelled sleep holds its memory until its deadline, so it must be short.
                    while true { try await Task.sleep(for: .seconds(10)) }
                },
                descriptor: method.descriptor,
                serializer: ProtobufSerializer<Request>(),
                deserializer: ProtobufDeserializer<Reply>(),
                options: Self.options(call.timeout)
            ) { try await body($0.messages) }
        }
    }

    /// Makes one gRPC call, records whether the member responded, and converts a gRPC error to a ``CallFailure``.
    private func attempt<Result>(_ body: (Client, SentMark) async throws -> Result) async throws -> Result {
        let began = ContinuousClock.now
        let sent = SentMark()
        var live: Live?
        do {
            let current = try self.connectIfNeeded()
            live = current
            let result = try await body(current.client, sent)
            recordResponse()
            return result
        } catch let error as HoldfastError {
            throw error
        } catch let error as CallFailure {
            throw error
        } catch {
            let failure = CallFailure(Task.isCancelled ? CancellationError() : error, wasSent: sent.isSet, to: endpoint)
            switch failure.reason {
            case .cancelled: break
            case .deadline, .unreachable, .lost: if let live { recordNoResponse(live, since: began) }
            default: recordResponse()
            }
            throw failure
        }
    }

    /// Closes the connection, which ends every call on it.
    func close() async {
        let live = state.withLock { state in
            state.isClosed = true
            defer { state.live = nil }
            return state.live
        }
        live?.client.beginGracefulShutdown()
        live?.task.cancel()
        await live?.task.value
    }

    private func recordResponse() {
        state.withLock { state in
            state.silentSince = nil
            state.patience = Self.patience.first
        }
    }

    /// Records a call that got no response, and replaces the client if the member has been unresponsive for too long.
    ///
    /// The old client shuts down gracefully, because one of its calls may be waiting for a slow operation such as a
    /// defragmentation. It is cancelled after the longest timeout of a call, because it would otherwise keep retrying a
    /// name that does not resolve.
    private func recordNoResponse(_ live: Live, since began: ContinuousClock.Instant) {
        let isOver = state.withLock { state in
            // Another server may respond at this address next time.
            state.clusterID = nil
            guard state.live?.client === live.client else { return false }
            let since = min(state.silentSince ?? began, began)
            state.silentSince = since
            guard ContinuousClock.now - since >= state.patience else { return false }
            state.live = nil
            state.silentSince = nil
            state.patience = min(state.patience * 2, Self.patience.last)
            return true
        }
        guard isOver else { return }
        live.client.beginGracefulShutdown()
        Task { [task = live.task] in
            try await Task.sleep(for: EtcdLog.defragmentTimeout)
            task.cancel()
        }
    }

    private func connectIfNeeded() throws -> Live {
        try state.withLock { state in
            if let live = state.live { return live }
            guard !state.isClosed else { throw CallFailure.closed }
            let client = Client(transport: try transport())
            let task = Task<Void, Never> {
                // Ignore the error: each gRPC call that it affects throws an error of its own.
                do { try await client.runConnections() } catch {}
            }
            let live = Live(client: client, task: task)
            state.live = live
            return live
        }
    }

    private func transport() throws -> HTTP2ClientTransport.Posix {
        let target: any ResolvableTarget =
            switch endpoint.kind {
            case .ipv4: .ipv4(address: endpoint.host, port: endpoint.port)
            case .ipv6: .ipv6(address: endpoint.host, port: endpoint.port)
            case .name: .dns(host: endpoint.host, port: endpoint.port)
            }
        return try HTTP2ClientTransport.Posix(
            target: target,
            transportSecurity: try tls?.security() ?? .plaintext,
            config: .defaults { config in
                // Proposals are already batched into entries, so coalescing flushes would only delay each message by
                // 0.1 ms.
                config.connection.flushCoalescing = nil
                // Retry often enough to reconnect within a second after a member restarts. The library's default
                // backoff of up to 2 minutes is meant for distant servers.
                (config.backoff.initial, config.backoff.max) = (.milliseconds(50), .milliseconds(400))
                config.http2.authority = tls?.serverName
                config.channelDebuggingCallbacks.onCreateTCPConnection = SocketSetup().prepare
            },
            resolverRegistry: HostResolver.registry,
            eventLoopGroup: loop
        )
    }

    private static func options(_ timeout: Duration?) -> CallOptions {
        var options = CallOptions.defaults
        options.timeout = timeout
        // The gRPC library applies the request size limit to responses too.
        options.maxRequestMessageBytes = responseBytesMax
        options.maxResponseMessageBytes = responseBytesMax
        return options
    }
}

/// The messages of a response stream.
typealias ResponseStream<Reply: Message> = RPCAsyncSequence<Reply, any Error>

/// A flag that is set once a request has been handed to a connection, after which etcd may execute it.
private final class SentMark: Sendable {
    private let flag = Atomic(false)

    var isSet: Bool { flag.load(ordering: .acquiring) }
    func set() { flag.store(true, ordering: .releasing) }
}

/// The options of one gRPC call to a member of etcd.
struct Call: Sendable {
    /// The time limit of the call; nil for a watch.
    var timeout: Duration?
    /// The user's token; nil if the cluster has no authentication.
    var token: String?
    /// Whether a member must end the call if it has lost contact with etcd's leader.
    var needsLeader = false
    /// Whether an earlier attempt of the same request may have been executed, or may still be.
    var mayHaveLandedBefore = false

    fileprivate var metadata: Metadata {
        var metadata = Metadata()
        if let token { metadata.addString(token, forKey: "token") }
        if needsLeader { metadata.addString("true", forKey: "hasleader") }
        return metadata
    }
}
#endif
