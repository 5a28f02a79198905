#if Server
import HTTPTypes
import Hummingbird
import HummingbirdCore
import Logging
import NIOCore
import NIOHTTP1
import NIOSSL
import Platform
import ReplayStore
import ServerAPI

/// Sets up the pipeline of each accepted connection: TLS with the current certificate, HTTP/1.1 and `ConnectionRules`.
struct APIChannel: ServerChildChannel {
    let http: HTTP1Channel
    let connections: Connections
    let tls: @Sendable () -> NIOSSLContext?

    func setup(channel: any Channel, logger: Logger) -> EventLoopFuture<HTTP1Channel.Value> {
        let refusal = connections.add(channel)
        return channel.eventLoop.makeCompletedFuture {
            guard let context = tls() else { return }
            try channel.pipeline.syncOperations.addHandler(NIOSSLServerHandler(context: context))
        }.flatMap {
            http.setup(channel: channel, logger: logger)
        }.flatMapThrowing { value in
            let pipeline = channel.pipeline.syncOperations
            let decoder = try pipeline.handler(type: ByteToMessageHandler<HTTPRequestDecoder>.self)
            try pipeline.addHandler(ConnectionRules(connections.limits, refusal), position: .after(decoder))
            return value
        }
    }

    func handle(value: HTTP1Channel.Value, logger: Logger) async {
        await withTaskGroup { group in
            group.addTask { await http.handle(value: value, logger: logger) }
            // Shutting down the server cancels requests that are still waiting, such as long polls.
            group.addTask { await connections.ending.wait(for: nil, after: 0) }
            await group.next()
            group.cancelAll()
        }
    }
}

/// The open connections of a server.
final class Connections: Sendable {
    /// How many connections the server accepts beyond the limit, only to reject them with an error message.
    private static let refusedMax = 64

    let limits: APILimits
    let ending = QueueSignal()
    private let channels = Lock<[ObjectIdentifier: any Channel]>([:])

    init(_ limits: APILimits) { self.limits = limits }

    /// Returns a delegate that stops accepting, and leaves new connections in the listen backlog, while too many are
    /// open.
    func gate(_ logger: Logger) -> any AvailableConnectionsDelegate {
        AcceptGate(connectionsMax: limits.connections + Self.refusedMax, logger: logger)
    }

    /// Registers a new connection, and returns the error to send to its client if it exceeds the connection limit.
    func add(_ channel: any Channel) -> BadRequest? {
        let id = ObjectIdentifier(channel)
        let count = channels.withLock { channels in
            channels[id] = channel
            return channels.count
        }
        channel.closeFuture.whenComplete { _ in self.channels.withLock { $0[id] = nil } }
        return count > limits.connections ? limits.manyConnections : nil
    }

    func close() {
        ending.end()
        for channel in channels.withLock({ Array($0.values) }) { channel.close(promise: nil) }
    }
}

/// Stops accepting connections at the limit, or before they exhaust the process's file descriptors.
private struct AcceptGate: AvailableConnectionsDelegate {
    /// The number of file descriptors that are reserved for the store, etcd, deliveries and the control socket.
    private static let descriptorsReserved = max(32, min(1024, FileDescriptors.limit / 8))

    let connectionsMax: Int
    let logger: Logger
    private let messages = LogThrottle()
    private var count = 0

    init(connectionsMax: Int, logger: Logger) { (self.connectionsMax, self.logger) = (connectionsMax, logger) }

    mutating func connectionOpened() { count += 1 }
    mutating func connectionClosed() { count -= 1 }

    func isAcceptingNewConnections() -> Bool {
        guard count < connectionsMax else { return false }
        // Always accept a connection if none is open. The server calls this method again only when a connection closes,
        // so it would otherwise never resume accepting.
        guard count > 0, !FileDescriptors.hasSpare(reserving: Self.descriptorsReserved) else { return true }
        if messages.admit() != nil {
            logger.warning(
                "New HTTP connections are delayed because too many files are open; raise 'ulimit -Hn'",
                metadata: ["holdfast.connections": "\(count)", "holdfast.limit": "\(FileDescriptors.limit)"]
            )
        }
        return false
    }
}

/// Keeps the server running when `accept` fails, for example because no file descriptor is free.
final class AcceptErrors: ChannelInboundHandler, Sendable {
    typealias InboundIn = any Channel

    private let logger: Logger
    private let messages = LogThrottle()

    init(_ logger: Logger) { self.logger = logger }

    func errorCaught(context: ChannelHandlerContext, error: any Error) {
        guard messages.admit() != nil else { return }
        logger.warning(
            "The HTTP API cannot accept a connection; if there are too many open files, raise 'ulimit -n'",
            metadata: ["holdfast.error": "\(error)"]
        )
    }
}
#endif
