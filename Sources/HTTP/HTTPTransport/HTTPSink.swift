internal import Curl
public import FoundationEssentials
public import Holdfast
package import TextFormats

/// Sends the queue of a region over HTTP: each batch is a `POST`, and is delivered once the answer is 2xx.
///
/// ```swift
/// let service = ReplayService(controller, sinks: ["eu-west-1": HTTPSink(url: url)])
/// ```
///
/// ## The request
///
/// The body is `ReplayBatch.jsonLines`: one object for each entry, in order, each followed by a newline.
///
/// | member | content |
/// |---|---|
/// | `region`, `position` | the region of the queue, and the position in it |
/// | `origin`, `incarnation`, `sequence` | the write's identity, by which the receiver recognises repeated writes |
/// | `kind` | `put` or `delete` |
/// | `key` | the key; `keyBase64` if its bytes are not UTF-8 |
/// | `valueBase64` | the value |
/// | `clockBase64`, `timestampMs` | the write's clock and time, if it has them |
/// | `enqueuedAtMs` | the time when it was queued, in milliseconds since 1970 UTC |
///
/// The headers are `Content-Type: application/jsonl`, `Holdfast-Attempt` with the number of the attempt, and, if they
/// are known, `Holdfast-Epoch` and `Holdfast-Member`. Another `Content-Type` in ``headers`` replaces that one.
///
/// ## The answer
///
/// | answer | consequence |
/// |---|---|
/// | 2xx | the region has stored every entry durably: it must not answer 2xx earlier |
/// | 408, 421, 425, 429, 499, 502–504, 507, 509, 520–530, 598, 599, none | it is sent again, after `Retry-After` |
/// | 3xx | the redirect is not followed: the replay is paused, and the reason names the other address |
/// | any other | the region refuses the batch |
///
/// The second row is what load balancers, gateways and content delivery networks answer while the servers behind them
/// are away. An overloaded region should answer 429, or add `Retry-After`: then it gets less at once.
///
/// If no connection comes about within ten seconds, the region is unreachable, and keeps its rate.
///
/// ## Probes
///
/// While the region is silent, the service sends it `OPTIONS` requests to the same address, with the same headers and no
/// body. Every answer of the region's server counts as a heartbeat, whatever its status.
///
/// At most 64 KiB of an answer are read, for at most five seconds: only the status matters. Cookies, caches and stored
/// passwords are never used. The proxies are those of the environment, as for `curl`: `http_proxy`, `https_proxy`,
/// `no_proxy`.
public struct HTTPSink: ReplayTarget {
    private static let probeSecondsMax: UInt64 = 10

    /// Where batches are posted: an `http` or `https` address.
    public var url: URL
    /// More headers, such as `Authorization`; they are never logged.
    ///
    /// `Content-Length`, `Holdfast-Attempt`, and `Holdfast-Epoch` and `Holdfast-Member` if they are known, always have
    /// the sink's own values.
    public var headers: [String: String]
    /// The name of the sender, for `Holdfast-Member`.
    public var member: String?
    /// Returns the value of `Holdfast-Epoch` for each batch.
    public var epoch: @Sendable () -> UInt64?
    /// The encoding of the values.
    package var values = ValueForm.base64

    /// Creates a sink.
    ///
    /// - Parameters:
    ///   - url: Where batches are posted: an `http` or `https` address.
    ///   - headers: More headers, such as `Authorization`.
    ///   - member: The name of the sender, for `Holdfast-Member`; nil leaves the header out.
    ///   - epoch: Returns the value of `Holdfast-Epoch`, such as `{ controller.epoch }`; nil leaves the header out.
    public init(
        url: URL,
        headers: [String: String] = [:],
        member: String? = nil,
        epoch: @escaping @Sendable () -> UInt64? = { nil }
    ) {
        self.url = url
        self.headers = headers
        self.member = member
        self.epoch = epoch
    }

    /// The closure that posts a batch, as ``send(_:)`` does.
    ///
    /// Use it where a closure is needed; `ReplayService` takes the `HTTPSink` itself.
    public var sink: ReplaySink { { batch in try await send(batch) } }

    /// Posts a batch, and returns once the region has stored it.
    ///
    /// - Throws: ``RegionUnavailable`` if the batch is to be sent again, ``ReplayMisdirected`` if the region redirects
    ///   or the address is invalid, `CancellationError`, and an error with the region's answer if it refuses the batch.
    public func send(_ batch: ReplayBatch) async throws {
        // No timeout here, because the service cancels a send that takes too long.
        try judge(try await answer(to: try request("POST", batch, body: batch.jsonLines(values: values))))
    }

    /// Posts a message of a write-ahead log to the same address as `text/plain`, and returns the body of the response.
    ///
    /// - Throws: The errors of ``send(_:)``.
    public func exchange(_ message: [UInt8], for batch: ReplayBatch?) async throws -> [UInt8] {
        let answer = try await answer(to: try request("POST", batch, type: "text/plain", body: message))
        try judge(answer)
        return Array(answer.text().utf8)
    }

    /// Asks whether the region's server is there; returns once it has answered.
    ///
    /// - Throws: ``RegionUnavailable`` if there is no answer, or only one of a proxy whose server is away.
    public func probe() async throws {
        var request = try request("OPTIONS", nil, body: nil)
        request.silenceSecondsMax = Self.probeSecondsMax
        let answer = try await answer(to: request)
        guard !Self.isFromProxy(answer.status) else {
            throw RegionUnavailable("\(url.shown) answered \(answer.status)")
        }
    }

    /// Whether the sink itself sets a header, and so ignores the value in ``headers``.
    package func sets(_ header: String) -> Bool {
        switch header.lowercased() {
        case "content-length", "holdfast-attempt": true
        case "holdfast-epoch": epoch() != nil
        case "holdfast-member": member != nil
        default: false
        }
    }

    private func request(_ method: String, _ batch: ReplayBatch?, type: String = "application/jsonl", body: [UInt8]?)
        throws -> CurlRequest
    {
        var all = headers.filter { !sets($0.key) }
        if let batch { all["Holdfast-Attempt"] = "\(batch.attempt)" }
        if let epoch = epoch() { all["Holdfast-Epoch"] = "\(epoch)" }
        if let member { all["Holdfast-Member"] = member }
        return try CurlRequest(method, url, type: type, all, body: body)
    }

    private func answer(to request: CurlRequest) async throws -> CurlAnswer {
        do {
            return try await CurlClient.send(request)
        } catch {
            try Task.checkCancellation()
            throw RegionUnavailable(error, from: url)
        }
    }

    private func judge(_ answer: CurlAnswer) throws {
        let said = answer.excerpt.isEmpty ? "" : ": \(answer.excerpt)"
        let what = "\(url.shown) answered \(answer.status)"
        switch answer.status {
        case 200..<300 where answer.isBroken: throw RegionUnavailable("\(what), but the answer was cut off")
        case 200..<300: return
        case 300..<400:
            let other = answer.headers["location"].flatMap { URL(string: $0, relativeTo: url)?.absoluteURL.shown }
            throw ReplayMisdirected(
                "\(what), a redirect" + (other.map { " to \($0)" } ?? "")
                    + ". Nothing was delivered, and nothing was sent there. Post to the address that takes the writes."
            )
        case let status where Self.isFault(status):
            // 429 is a request for a wait, also without its length.
            let wait = answer.retryAfterMilliseconds ?? (status == 429 ? 0 : nil)
            throw RegionUnavailable(what + said, retryAfterMilliseconds: wait)
        default: throw Refused(description: what + said)
        }
    }

    /// Whether an answer says that the region cannot take any batch now, and nothing about this one.
    ///
    /// 408: the request came too slowly. 425: it came too early. 429: too many came. 507: the disk is full. 509: the
    /// volume of the contract is used up.
    private static func isFault(_ status: Int) -> Bool {
        isFromProxy(status) || [408, 425, 429, 507, 509].contains(status)
    }

    /// Whether a load balancer, a gateway or a content delivery network gives this answer when the server behind it is
    /// away.
    ///
    /// 421: the connection leads to another server. 499, 598 and 599: the proxy has given up. 502 to 504: nearly all.
    /// 520 to 530: Cloudflare, and some others.
    private static func isFromProxy(_ status: Int) -> Bool {
        switch status {
        case 421, 499, 502...504, 520...530, 598, 599: true
        default: false
        }
    }

    private struct Refused: Error, CustomStringConvertible {
        var description: String
    }
}
