#if Server
import HoldfastPlatform
import NIOCore
import NIOPosix

/// Accepts a server's connections on another event loop while a transaction blocks one of the server's own.
///
/// A small append runs its transaction on the event loop of its connection, which saves two thread switches. If the
/// disk hangs just then, the connections of that loop hang too, but new ones must still reach the probes and the
/// status. SwiftNIO cannot move a connection to another loop, so a second channel listens on the same socket, and only
/// one of the two accepts at a time.
struct StandbyAcceptor: Sendable {
    private static let checkInterval = TimeAmount.milliseconds(100)
    /// How long a transaction may block an event loop before this acceptor takes over.
    private static let blockingMillisecondsMax: Int64 = 50

    let loop: any EventLoop
    /// Returns for how long a transaction has been blocking one of the server's event loops.
    let blockingMilliseconds: @Sendable () -> Int64

    /// Opens a second channel on the socket of `main`, which passes its connections to `listener`.
    func bind(beside main: any Channel, _ listener: Listener) async throws -> any Channel {
        let socket = try await main.eventLoop.submit {
            try main.pipeline.syncOperations.withUnsafeTransportIfAvailable(of: NIOBSDSocket.Handle.self) {
                try FileDescriptors.duplicate($0)
            }
        }.get()
        guard let socket else { preconditionFailure("a listening channel has no socket") }
        let standby = try await listener.bootstrap.serverChannelOption(.autoRead, value: false)
            .withBoundSocket(socket).get()
        // SwiftNIO has called `listen` on the shared socket with its own default, and ignored the option.
        try FileDescriptors.setBacklog(Listener.backlog, of: socket)
        let isActive = Lock(false)
        let checks = loop.scheduleRepeatedTask(initialDelay: Self.checkInterval, delay: Self.checkInterval) { _ in
            let isBlocked = blockingMilliseconds() > Self.blockingMillisecondsMax
            guard isActive.withLock({ exchange(&$0, with: isBlocked) }) != isBlocked else { return }
            _ = main.setOption(.autoRead, value: !isBlocked)
            _ = standby.setOption(.autoRead, value: isBlocked)
        }
        standby.closeFuture.whenComplete { _ in checks.cancel() }
        return standby
    }
}
#endif
