import Holdfast

/// A machine on the network: a member, a region, or the consensus engine.
final class Host: @unchecked Sendable {
    let name: String
    /// The hosts that get no messages from this one; a host is listed once for each fault that cuts the link.
    private var unreachable: [(host: Host, since: Int64)] = []
    /// Whether the engine withholds the log's entries from this host, although it responds to its requests.
    var getsNoEntries = false

    init(_ name: String) { self.name = name }

    func reaches(_ other: Host) -> Bool { !unreachable.contains { $0.host === other } }
    func isConnected(to other: Host) -> Bool { reaches(other) && other.reaches(self) }

    /// Whether another host can still send to this one over TCP, which needs packets in both directions.
    ///
    /// An open connection goes on carrying requests for a few seconds, although their responses are lost.
    fileprivate func accepts(_ other: Host) -> Bool {
        !unreachable.contains { $0.host === other && now - $0.since > 5000 }
    }

    /// Drops the messages from this host to another one, and returns what repairs the link.
    func cutLink(to other: Host) -> @Sendable () -> Void {
        unreachable.append((other, now))
        return { [self] in
            if let place = unreachable.firstIndex(where: { $0.host === other }) { unreachable.remove(at: place) }
        }
    }
}

/// A process on a host.
///
/// Once it is dead, it sends nothing, but its earlier messages still arrive.
final class Endpoint: @unchecked Sendable {
    let host: Host
    var isDead = false

    init(_ host: Host) { self.host = host }
}

let network = Network()

final class Network: @unchecked Sendable {
    /// Whether some messages are lost, late or repeated.
    var isUnreliable = false

    static let noResponse = RegionUnavailable("no response")

    /// Sends a message, which runs `arrive` at its destination.
    func send(from sender: Endpoint, to receiver: Host, _ arrive: @escaping @Sendable () -> Void) {
        guard !sender.isDead, sender.host.reaches(receiver), receiver.accepts(sender.host) else { return }
        let chance = isUnreliable ? Int.random(in: 0..<100) : .max
        let (isLost, isLate, isRepeated) = (chance == 0, chance == 1, chance == 2)
        if isLate || isRepeated { after(microseconds: .random(in: 0...20_000_000), arrive) }
        if !isLost, !isLate { after(microseconds: .random(in: 200...10_000), arrive) }
    }

    /// Sends a request and waits for the response.
    ///
    /// As over HTTP, `respond` continues if the caller gives up.
    func call<Value: Sendable>(
        from caller: Endpoint,
        to server: Endpoint,
        timeoutMilliseconds: Int64,
        _ respond: @escaping @Sendable () async throws -> Value
    ) async throws -> Value {
        let response = Response<Value>()
        after(microseconds: 1000 * timeoutMilliseconds) { response.resolve(.failure(Self.noResponse)) }
        send(from: caller, to: server.host) { [self] in
            guard !server.isDead else {
                let refusal = RegionUnavailable("connection refused", isUnreachable: true)
                return send(from: Endpoint(server.host), to: caller.host) { response.resolve(.failure(refusal)) }
            }
            Task {
                let result: Result<Value, any Error>
                do { result = .success(try await respond()) } catch { result = .failure(error) }
                send(from: server, to: caller.host) { response.resolve(result) }
            }
        }
        return try await response.value
    }
}

/// The first of the response, the timeout and the caller's cancellation.
private final class Response<Value: Sendable>: @unchecked Sendable {
    private var result: Result<Value, any Error>?
    private var waiting: CheckedContinuation<Value, any Error>?

    func resolve(_ result: Result<Value, any Error>) {
        guard self.result == nil else { return }
        self.result = result
        waiting?.resume(with: result)
    }

    var value: Value {
        get async throws {
            try await withTaskCancellationHandler {
                try await withCheckedThrowingContinuation { continuation in
                    if let result { continuation.resume(with: result) } else { waiting = continuation }
                }
            } onCancel: {
                resolve(.failure(CancellationError()))
            }
        }
    }
}
