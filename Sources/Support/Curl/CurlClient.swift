// Unsafe: libcurl's handle is a pointer. It lives as long as the process.
// This module is not part of `Platform`, so that only programs that use `HoldfastHTTP` link libcurl.

private import CHoldfastCurl
private import Dispatch
private import Glibc
private import HoldfastPlatform

/// Sends HTTP requests on one thread, and reuses their connections until a request fails.
///
/// The client follows no redirects, stores no cookies, and by default reads only the beginning of a response.
///
/// `URLSession` is not used because it cannot stop a fast, endless response, which then exhausts memory and blocks all
/// other requests.
///
/// `@unchecked`, because only the client's thread uses the handle and the pools, except for `curl_multi_wakeup`, which
/// is thread-safe.
@safe package final class CurlClient: @unchecked Sendable {
    private struct Call: Sendable {
        let request: CurlRequest
        let isCancelled: Lock<Bool>
        let caller: CheckedContinuation<Result<CurlResponse, CurlError>, Never>
    }

    /// The maximum number of idle connections to keep open: one for writes and one for probes to each of 256 regions.
    private static let idleConnectionsMax = 512
    /// The client of this process; the first request starts it.
    private static let shared = Lock<CurlClient?>(nil)

    /// The process that has the client's thread, which the child of a fork does not inherit.
    private static let process = getpid()
    private static let exiting = CurlError(reason: "the process is exiting")

    private let handle: OpaquePointer
    /// The submitted requests that the client's thread has not handed to libcurl yet; nil once the process is exiting.
    private let waiting = Lock<[Call]?>([])
    /// Signalled when the client's thread has made its last call of libcurl.
    private let stopped = DispatchSemaphore(value: 0)
    /// The connection pools of each server, keyed by ``CurlRequest/pool``.
    private var pools: [Substring: ConnectionPool] = [:]

    /// Sends a request, and returns the response; cancelling the task aborts the request immediately.
    package static func send(_ request: CurlRequest) async throws(CurlError) -> CurlResponse {
        let client = try start()
        if request.origin.lowercased().hasPrefix("https") { _ = stopsAtExit }
        let isCancelled = Lock(false)
        let result = await withTaskCancellationHandler {
            await withCheckedContinuation { caller in
                let call = Call(request: request, isCancelled: isCancelled, caller: caller)
                guard client.waiting.withLock({ $0?.append(call) != nil }) else {
                    return caller.resume(returning: .failure(exiting))
                }
                client.wake()
            }
        } onCancel: {
            isCancelled.withLock { $0 = true }
            client.wake()
        }
        return try result.get()
    }

    /// Initialises libcurl on the caller's thread, where that cannot coincide with the caller's `exit`.
    ///
    /// After a failure, the first request tries again.
    package static func prepare(usesTLS: Bool) {
        if (try? start()) != nil, usesTLS { _ = stopsAtExit }
    }

    private static func start() throws(CurlError) -> CurlClient {
        try shared.withLock { shared throws(CurlError) in
            if let shared { return shared }
            let client = try CurlClient()
            shared = client
            return client
        }
    }

    /// Registers an exit handler, because that of OpenSSL frees state that a running TLS transfer uses.
    ///
    /// libcurl has registered OpenSSL's handler by now, so this one runs before it. A process without TLS needs none,
    /// and can go on delivering in its own exit handlers.
    private static let stopsAtExit: Void = {
        _ = process
        atexit { if getpid() == CurlClient.process { CurlClient.shared.withLock { $0 }?.stop() } }
    }()

    /// Fails all requests, and waits until the client's thread has left libcurl for good.
    private func stop() {
        for call in waiting.withLock({ $0.take() }) ?? [] { call.caller.resume(returning: .failure(Self.exiting)) }
        wake()
        // The wait is limited, because a signal handler can call `exit` on the client's own thread.
        _ = stopped.wait(timeout: .now() + .seconds(5))
    }

    private init() throws(CurlError) {
        guard curl_global_init(CURL_GLOBAL_DEFAULT) == 0, let handle = unsafe curl_multi_init() else {
            throw CurlError(reason: "libcurl could not be started")
        }
        unsafe self.handle = handle
        unsafe holdfast_curl_keep_connections(handle, Self.idleConnectionsMax)
        // Test the wake-up now. If no file descriptors are free, libcurl still returns a handle, but
        // `curl_multi_wakeup` fails on it, so the client's thread could never be woken for new requests.
        guard unsafe curl_multi_wakeup(handle) == 0 else { throw CurlError(reason: "too many files are open") }
        do {
            try startThread(name: "holdfast-http") { self.run() }
        } catch {
            throw CurlError(reason: error.description)
        }
    }

    deinit { unsafe curl_multi_cleanup(handle) }

    private func wake() { unsafe curl_multi_wakeup(handle) }

    private func run() {
        // With older versions of libcurl, a TLS write to a closed connection raises SIGPIPE, which ends the process.
        System.blockBrokenPipeSignal()
        var running: [(call: Call, transfer: Transfer)] = []
        while let submitted = waiting.withLock({ $0 == nil ? nil : exchange(&$0, with: []) }) {
            running += submitted.compactMap(begin)
            advance(running.lazy.map(\.transfer))
            running.removeAll { call, transfer in
                guard let result = transfer.result(isCancelled: call.isCancelled.withLock { $0 }) else { return false }
                unsafe curl_multi_remove_handle(handle, transfer.handle)
                if !transfer.pool.isUsable(after: result), pools[call.request.pool] === transfer.pool {
                    pools[call.request.pool] = nil
                }
                call.caller.resume(returning: result)
                return true
            }
            // An unresponsive server causes no event, so wake up periodically to check the timeouts.
            unsafe curl_multi_poll(handle, nil, 0, running.isEmpty ? .max : 250, nil)
        }
        // A later exit handler may still wait for these callers, for example by closing a plug.
        for (call, _) in running { call.caller.resume(returning: .failure(Self.exiting)) }
        stopped.signal()
        // Releasing a transfer or ending the thread would run OpenSSL's destructors, beside its exit handler.
        withExtendedLifetime(running) { while true { pause() } }
    }

    /// Starts a request in libcurl; if that fails or the request is cancelled, resumes its caller and returns nil.
    private func begin(_ call: Call) -> (call: Call, transfer: Transfer)? {
        do throws(CurlError) {
            guard !call.isCancelled.withLock({ $0 }) else { throw CurlError(reason: "cancelled") }
            let pool = if let pool = pools[call.request.pool] { pool } else { try ConnectionPool() }
            pools[call.request.pool] = pool
            let transfer = try Transfer(call.request, pool)
            guard unsafe curl_multi_add_handle(handle, transfer.handle) == 0 else { throw Transfer.noMemory }
            return (call, transfer)
        } catch {
            call.caller.resume(returning: .failure(error))
            return nil
        }
    }

    /// Sends and receives as much as possible without waiting, and marks the transfers that have ended.
    private func advance(_ transfers: some Collection<Transfer>) {
        var count: CInt = 0
        unsafe curl_multi_perform(handle, &count)
        while let message = unsafe curl_multi_info_read(handle, &count)?.pointee {
            transfers.first { unsafe $0.handle == message.easy }?.code = unsafe message.result
        }
    }
}
