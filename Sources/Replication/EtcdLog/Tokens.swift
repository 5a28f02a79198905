#if Etcd
internal import HoldfastEtcdProtocol
internal import SwiftProtobuf

/// Caches the user's authentication token for all calls, because etcd's password check is deliberately slow.
actor Tokens {
    private let credentials: EtcdConfiguration.Credentials
    /// The token, if one has been obtained.
    private(set) var known: String?
    private var asking: Task<String?, any Error>?

    init(_ credentials: EtcdConfiguration.Credentials) { self.credentials = credentials }

    /// Returns the token; nil if the cluster has no authentication.
    func token(_ connection: Connection, _ timeout: Duration) async throws -> String? {
        if let known { return known }
        let task = asking ?? Task { try await Self.authenticate(credentials, connection, timeout) }
        asking = task
        // Concurrent callers share one authentication request. Its task is never cancelled, so that one cancelled
        // caller cannot make the other callers fail; the request's timeout bounds the wait.
        let result = await task.result
        if asking == task {
            asking = nil
            known = try? result.get()
        }
        do {
            return try result.get()
        } catch var failure as CallFailure {
            // Only the authentication failed. The caller's own request, which needs the token, was never sent.
            failure.effect = .unsent
            throw failure
        }
    }

    func invalidate(_ token: String) { if known == token { known = nil } }

    private static func authenticate(
        _ credentials: EtcdConfiguration.Credentials,
        _ connection: Connection,
        _ timeout: Duration
    ) async throws -> String? {
        let request = WireAuthenticateRequest.with {
            $0.name = credentials.user
            $0.password = credentials.password
        }
        do {
            let reply: WireAuthenticateResponse = try await connection.call(
                .authenticate,
                request,
                Call(timeout: timeout)
            )
            return reply.token
        } catch let error as CallFailure where error.reason == .noAuthentication {
            return nil
        }
    }
}
#endif
