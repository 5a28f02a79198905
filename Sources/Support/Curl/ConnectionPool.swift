// Unsafe: libcurl's share handle is a pointer. Each transfer retains its pool, so the handle outlives all transfers.

private import CHoldfastCurl

/// The open connections to one server, and its cached DNS records.
///
/// libcurl keeps an HTTP/2 connection when a request on it is abandoned, even if a firewall has silently dropped that
/// connection, and it has no call to close a single connection. So the client discards the whole pool after a failure.
/// The connections are closed when their last transfer ends, and the next request resolves the name again.
///
/// Only the thread of `CurlClient` uses a pool.
@safe final class ConnectionPool {
    /// The number of consecutive error responses after which the pool is discarded, because the host name may resolve
    /// to another server by now.
    private static let errorsMax = 3

    let handle: OpaquePointer
    private var errors = 0

    init() throws(CurlError) {
        guard let handle = unsafe curl_share_init() else { throw Transfer.noMemory }
        unsafe self.handle = handle
        for data in [CURL_LOCK_DATA_DNS, CURL_LOCK_DATA_CONNECT] {
            guard unsafe holdfast_curl_share(handle, data) == 0 else { throw Transfer.noMemory }
        }
    }

    deinit { unsafe curl_share_cleanup(handle) }

    /// Records the result of a request; returns whether later requests may reuse the pool.
    func isUsable(after result: Result<CurlResponse, CurlError>) -> Bool {
        guard case .success(let response) = result, !response.isBroken else { return false }
        // Status 429 does not count, because reconnecting would add load to a server that is applying backpressure.
        errors = response.status >= 400 && response.status != 429 ? errors + 1 : 0
        return errors < Self.errorsMax
    }
}
