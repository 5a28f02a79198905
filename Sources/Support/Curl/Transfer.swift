// Unsafe: libcurl keeps pointers to the transfer, its headers and its error text. `deinit` frees libcurl's handle
// before the memory to which those point.

private import CHoldfastCurl
private import HoldfastPlatform

/// A request in flight, and the part of its response that has arrived.
///
/// Only the thread of `CurlClient` uses a transfer.
@safe final class Transfer {
    static let noMemory = CurlError(reason: "libcurl has no memory for the request")

    private static let connectSecondsMax = 10
    /// The greatest total size of the headers that a server may send, including those with a 1xx status.
    private static let headBytesMax = 256 << 10
    private static let bodyBytesMax = 64 << 10
    private static let bodyNanosecondsMax: UInt64 = 5_000_000_000
    private static let stallNanosecondsMax: UInt64 = 30_000_000_000

    let handle: OpaquePointer
    let pool: ConnectionPool
    /// libcurl's result, once the transfer has ended.
    var code: CInt?

    private let silenceSecondsMax: UInt64?
    private let wholeBodyBytesMax: Int?
    private let download: (@Sendable ([UInt8]) -> Bool)?
    /// How many bytes of the request's body were sent, and when that number last grew.
    private var sent = (bytes: Int64(0), nanoseconds: System.monotonicNanoseconds)
    private var headers: OpaquePointer?
    private let errorText: UnsafeMutablePointer<CChar>
    private var response = CurlResponse()
    private var headBytes = 0
    /// The monotonic time from which the body's timeout is measured; nil until the response headers are complete.
    ///
    /// It is when the headers were complete or, if the caller needs the whole body, when data last arrived.
    private var respondedNanoseconds: UInt64?
    private var isBodyTooLong = false

    init(_ request: CurlRequest, _ pool: ConnectionPool) throws(CurlError) {
        guard let handle = unsafe curl_easy_init() else { throw Self.noMemory }
        unsafe self.handle = handle
        self.pool = pool
        (silenceSecondsMax, wholeBodyBytesMax) = (request.silenceSecondsMax, request.wholeBodyBytesMax)
        download = request.download
        unsafe errorText = .allocate(capacity: Int(CURL_ERROR_SIZE))
        unsafe errorText.initialize(repeating: 0, count: Int(CURL_ERROR_SIZE))
        try configure(request)
        try configureTLS(request)
        try installCallbacks()
    }

    deinit {
        unsafe curl_easy_cleanup(handle)
        unsafe curl_slist_free_all(headers)
        unsafe errorText.deallocate()
    }

    /// Returns the response or the error if the transfer has ended, timed out or been cancelled; nil while it runs.
    func result(isCancelled: Bool) -> Result<CurlResponse, CurlError>? {
        let now = System.monotonicNanoseconds
        if let respondedNanoseconds {
            let limit = wholeBodyBytesMax == nil ? Self.bodyNanosecondsMax : Self.stallNanosecondsMax
            let isEnough = isBodyTooLong || now - respondedNanoseconds > limit
            guard isEnough || isCancelled || code != nil else { return nil }
            response.isBroken = code != 0 && (!isEnough || wholeBodyBytesMax != nil)
            return .success(response)
        }
        let bytes = unsafe holdfast_curl_sent_bytes(handle)
        if bytes > sent.bytes { sent = (bytes, now) }
        func failure(_ reason: String, general: String? = nil) -> Result<CurlResponse, CurlError> {
            var error = CurlError(reason: reason, generalReason: general)
            (error.isSent, error.isUnanswered) = (sent.bytes > 0, code == CURLE_GOT_NOTHING)
            return .failure(error)
        }
        if let code {
            let isCurls = code != 0 && headBytes <= Self.headBytesMax
            return failure(reason(code), general: isCurls ? unsafe String(cString: curl_easy_strerror(code)) : nil)
        }
        if isCancelled { return failure("cancelled") }
        guard let silenceSecondsMax, now - sent.nanoseconds > silenceSecondsMax * 1_000_000_000 else { return nil }
        return failure("it was silent for \(silenceSecondsMax) seconds")
    }

    private func reason(_ code: CInt) -> String {
        guard headBytes <= Self.headBytesMax else { return "its headers have more than \(Self.headBytesMax >> 10) KiB" }
        guard code != 0 else { return "the connection was closed" }
        let text = unsafe String(cString: errorText)
        return text.isEmpty ? unsafe String(cString: curl_easy_strerror(code)) : text
    }

    // MARK: The request

    private func configure(_ request: CurlRequest) throws(CurlError) {
        try check(unsafe holdfast_curl_set_pointer(handle, CURLOPT_URL, request.address))
        try check(unsafe holdfast_curl_set_pointer(handle, CURLOPT_SHARE, UnsafeRawPointer(pool.handle)))
        try check(unsafe holdfast_curl_set_pointer(handle, CURLOPT_CUSTOMREQUEST, request.method))
        try check(unsafe holdfast_curl_set_pointer(handle, CURLOPT_USERAGENT, "holdfast"))
        // In libcurl, "Name;" sends an empty header, and "Name:" suppresses one. "Expect" is suppressed because a large
        // body would otherwise wait up to a second for "100 Continue".
        let lines = request.headers.map { $1.allSatisfy(\.isWhitespace) ? "\($0);" : "\($0): \($1)" }
        for line in lines + ["Expect:"] {
            guard let longer = unsafe curl_slist_append(headers, line) else { throw Self.noMemory }
            unsafe headers = longer
        }
        try check(unsafe holdfast_curl_set_pointer(handle, CURLOPT_HTTPHEADER, UnsafeRawPointer(headers)))
        if let body = request.body {
            try check(unsafe holdfast_curl_set_number(handle, CURLOPT_POSTFIELDSIZE, body.count))
            try check(unsafe holdfast_curl_set_pointer(handle, CURLOPT_COPYPOSTFIELDS, body))
        }
        try check(unsafe holdfast_curl_set_number(handle, CURLOPT_CONNECTTIMEOUT, Self.connectSecondsMax))
        try check(unsafe holdfast_curl_set_number(handle, CURLOPT_FRESH_CONNECT, request.needsNewConnection ? 1 : 0))
        try check(unsafe holdfast_curl_set_number(handle, CURLOPT_NOSIGNAL, 1))
        try check(unsafe holdfast_curl_close_on_exec(handle))
        // Without `CURLOPT_QUICK_EXIT`, aborting a request blocks on its DNS lookup, which stalls all other requests.
        // The result is ignored, because libcurl before 7.87 rejects the option.
        unsafe holdfast_curl_set_number(handle, CURLOPT_QUICK_EXIT, 1)
    }

    private func configureTLS(_ request: CurlRequest) throws(CurlError) {
        if let authority = request.authority {
            try set(CURLOPT_CAINFO_BLOB, authority)
            try check(unsafe holdfast_curl_set_pointer(handle, CURLOPT_CAPATH, nil))
        } else {
            // The curl program reads these variables, but libcurl does not. SSL_CERT_FILE overrides CURL_CA_BUNDLE.
            let variables = [("CURL_CA_BUNDLE", CURLOPT_CAINFO), ("SSL_CERT_FILE", CURLOPT_CAINFO)]
            for (name, option) in variables + [("SSL_CERT_DIR", CURLOPT_CAPATH)] {
                guard let path = System.variable(name), !path.isEmpty else { continue }
                try check(unsafe holdfast_curl_set_pointer(handle, option, path))
            }
        }
        guard let identity = request.identity else { return }
        try set(CURLOPT_SSLCERT_BLOB, identity.certificate)
        try set(CURLOPT_SSLKEY_BLOB, identity.key)
        // Otherwise OpenSSL would ask on the terminal for the password of an encrypted key, and block all requests.
        try check(unsafe holdfast_curl_set_pointer(handle, CURLOPT_KEYPASSWD, ""))
    }

    private func set(_ option: CInt, _ bytes: [UInt8]) throws(CurlError) {
        try check(unsafe holdfast_curl_set_blob(handle, option, bytes, bytes.count))
    }

    private func check(_ code: CInt) throws(CurlError) {
        guard code == 0 else { throw CurlError(reason: reason(code)) }
    }

    // MARK: The response

    private func installCallbacks() throws(CurlError) {
        // libcurl aborts the transfer if a callback consumes fewer bytes than it was given.
        let head: CurlReceiver = { bytes, _, count, context in
            unsafe Transfer.at(context)?.receiveHeader(Array(UnsafeBufferPointer(start: bytes, count: count))) ?? 0
        }
        let body: CurlReceiver = { bytes, _, count, context in
            unsafe Transfer.at(context)?.receiveBody(Array(UnsafeBufferPointer(start: bytes, count: count))) ?? 0
        }
        let context = unsafe Unmanaged.passUnretained(self).toOpaque()
        try check(unsafe holdfast_curl_set_receiver(handle, CURLOPT_HEADERFUNCTION, head))
        try check(unsafe holdfast_curl_set_pointer(handle, CURLOPT_HEADERDATA, context))
        try check(unsafe holdfast_curl_set_receiver(handle, CURLOPT_WRITEFUNCTION, body))
        try check(unsafe holdfast_curl_set_pointer(handle, CURLOPT_WRITEDATA, context))
        try check(unsafe holdfast_curl_set_pointer(handle, CURLOPT_ERRORBUFFER, errorText))
        // A proxy's "200" for CONNECT must not be mistaken for the server's response.
        try check(unsafe holdfast_curl_set_number(handle, CURLOPT_SUPPRESS_CONNECT_HEADERS, 1))
    }

    private static func at(_ context: UnsafeMutableRawPointer?) -> Transfer? {
        unsafe context.map { unsafe Unmanaged<Transfer>.fromOpaque($0).takeUnretainedValue() }
    }

    /// Handles one header line; returns the number of bytes consumed.
    private func receiveHeader(_ bytes: [UInt8]) -> Int {
        headBytes += bytes.count
        guard headBytes <= Self.headBytesMax else { return 0 }
        guard respondedNanoseconds == nil else { return bytes.count }
        let line = String(decoding: bytes, as: UTF8.self)
        if let colon = line.firstIndex(of: ":") {
            let words = line[colon...].dropFirst().split(whereSeparator: \.isWhitespace)
            response.headers[line[..<colon].lowercased()] = words.joined(separator: " ")
        } else if line == "\r\n" || line == "\n" {
            response.status = unsafe holdfast_curl_status(handle)
            // Discard the headers of an interim response, such as 100 or 103, because the final response follows it.
            if response.status < 200 {
                response.headers = [:]
            } else {
                respondedNanoseconds = System.monotonicNanoseconds
            }
        }
        return bytes.count
    }

    /// Handles a chunk of the body; returns the number of bytes consumed.
    private func receiveBody(_ bytes: [UInt8]) -> Int {
        // Restart the timeout with each chunk: a body that is needed in full has no overall deadline.
        if wholeBodyBytesMax != nil { respondedNanoseconds = System.monotonicNanoseconds }
        if let download, response.status == 200 { return download(bytes) ? bytes.count : 0 }
        let taken = bytes.prefix((wholeBodyBytesMax ?? Self.bodyBytesMax) - response.body.count)
        response.body += taken
        if taken.count < bytes.count { isBodyTooLong = true }
        return taken.count
    }
}
