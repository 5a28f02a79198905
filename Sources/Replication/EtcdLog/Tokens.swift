#if Etcd
internal import EtcdProtocol
internal import SwiftProtobuf

/// Caches the user's authentication token for all calls, because etcd's password check is deliberately slow.
actor Tokens {
    private let credentials: EtcdConfiguration.Credentials
    private var known: String?
    private var asking: Task<String?, any Error>?

    init(_ credentials: EtcdConfiguration.Credentials) { self.credentials = credentials }

    /// Returns the token; nil if the cluster has no authentication.
    func token(_ connection: Connection, _ timeout: Duration) async throws -> String? {
        if let known { return known }
        let task = asking ?? Task { try await Self.ask(credentials, connection, timeout) }
        asking = task
        // The shared task is never cancelled, so a cancelled caller cannot fail the others. Its timeout ends it.
        let result = await task.result
        if asking == task {
            asking = nil
            known = try? result.get()
        }
        do {
            return try result.get()
        } catch var failure as CallFailure {
            // The request that needs the token has not been sent.
            failure.effect = .unsent
            throw failure
        }
    }

    func forget(_ token: String) { if known == token { known = nil } }

    private static func ask(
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
