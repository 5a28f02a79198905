#if Etcd
internal import GRPCCore
internal import GRPCNIOTransportHTTP2Posix
internal import HoldfastPlatform

/// Resolves the host name of a member through `HostLookup`, so that it cannot delay the names of the other members.
struct HostResolver: NameResolverFactory {
    /// The library's default resolvers, with this one in place of that for DNS.
    static var registry: NameResolverRegistry {
        var registry = NameResolverRegistry.defaults
        registry.removeFactory(ofType: NameResolvers.DNS.self)
        registry.registerFactory(Self())
        return registry
    }

    func resolver(for target: ResolvableTargets.DNS) -> NameResolver {
        let lookups = Lookups(host: target.host, port: target.port ?? 443)
        return NameResolver(
            names: RPCAsyncSequence(wrapping: lookups),
            updateMode: .pull,
            authority: "\(lookups.host):\(lookups.port)"
        )
    }

    /// An endless sequence, each element of which is a new lookup.
    private struct Lookups: AsyncSequence, AsyncIteratorProtocol, Sendable {
        let host: String
        let port: Int

        func makeAsyncIterator() -> Self { self }

        func next() async throws -> NameResolutionResult? { try await next(isolation: #isolation) }

        func next(isolation: isolated (any Actor)?) async throws -> NameResolutionResult? {
            let addresses: [SocketAddress]
            do {
                // The lookup times out before a call does, so that the call's error names it.
                addresses = try await HostLookup.addresses(of: host, within: 2000).map {
                    $0.contains(":") ? .ipv6(host: $0, port: port) : .ipv4(host: $0, port: port)
                }
            } catch {
                try Task.checkCancellation()
                throw RPCError(code: .unavailable, message: "The host name cannot be resolved.", cause: error)
            }
            return NameResolutionResult(endpoints: [.init(addresses: addresses)], serviceConfig: nil)
        }
    }
}
#endif
