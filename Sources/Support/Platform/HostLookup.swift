// Unsafe: `getaddrinfo` returns a linked list of C structures, which is read and freed before the lookup returns.

private import Glibc

/// Resolves host names, each on a thread of its own.
///
/// SwiftNIO and gRPC resolve all names on one serial queue, where a name without a response delays every other name.
package enum HostLookup {
    /// Why a name has no address.
    package struct Failure: Error, CustomStringConvertible {
        package let description: String
    }

    private typealias Lookup = Task<Result<[String], Failure>, Never>

    /// The lookups whose results no caller has taken yet.
    private static let lookups = Lock<[String: Lookup]>([:])

    /// Returns the IP addresses of `host` as text, in the resolver's order of preference.
    ///
    /// After the timeout, the call throws, but the lookup continues, and the next call for that name takes its result.
    /// A caller that retries therefore succeeds even with a slow name server.
    package static func addresses(of host: String, within milliseconds: Int64) async throws(Failure) -> [String] {
        let lookup = lookups.withLock { lookups in
            let lookup = lookups[host] ?? Task.detached { await resolveOnThread(host) }
            lookups[host] = lookup
            return lookup
        }
        guard let result = await withTimeout(milliseconds: milliseconds, { await lookup.value }) else {
            throw Failure(description: "no name server has responded")
        }
        lookups.withLock { if $0[host] == lookup { $0[host] = nil } }
        return try result.get()
    }

    private static func resolveOnThread(_ host: String) async -> Result<[String], Failure> {
        await withCheckedContinuation { caller in
            do throws(SystemError) {
                try startThread(name: "holdfast-lookup") { caller.resume(returning: resolve(host)) }
            } catch {
                caller.resume(returning: .failure(Failure(description: error.description)))
            }
        }
    }

    private static func resolve(_ host: String) -> Result<[String], Failure> {
        var hints = unsafe addrinfo()
        unsafe hints.ai_socktype = CInt(SOCK_STREAM.rawValue)
        var list: UnsafeMutablePointer<addrinfo>?
        let status = unsafe getaddrinfo(host, nil, &hints, &list)
        guard status == 0 else { return .failure(Failure(description: unsafe String(cString: gai_strerror(status)))) }
        defer { unsafe freeaddrinfo(list) }
        var (addresses, next): ([String], UnsafeMutablePointer<addrinfo>?) = unsafe ([], list)
        while let entry = unsafe next?.pointee {
            var text = [CChar](repeating: 0, count: 128)
            if unsafe getnameinfo(entry.ai_addr, entry.ai_addrlen, &text, 128, nil, 0, NI_NUMERICHOST) == 0 {
                addresses.append(String(decoding: text.prefix { $0 != 0 }.map(UInt8.init), as: UTF8.self))
            }
            unsafe next = entry.ai_next
        }
        return .success(addresses)
    }
}
