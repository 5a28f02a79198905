public import FoundationEssentials
public import HoldfastCore
private import HoldfastCurl
private import HoldfastPlatform

/// Connects a region to the controller of a `RegionService` over HTTP, with one `POST` for each message.
///
/// In the region that hosts the store, your route passes the body to `RegionService.respond(to:from:)`, and returns
/// the result. `holdfast-node` serves that route at `/link`. Proxies are configured by the environment, as for
/// ``HTTPSink``.
public final class HTTPLink: ControllerLink {
    private static let silenceSecondsMax: UInt64 = 10

    private let urls: [URL]
    private let headers: [String: String]
    private let tls: HTTPClientTLS
    /// The index in `urls` of the URL to which the next message is posted.
    private let current = Lock(0)

    /// Creates a link.
    ///
    /// - Parameters:
    ///   - urls: The URL of the route, or those of all replicas. After a failure, the link moves on to the next URL.
    ///   - headers: Additional headers, such as `Authorization`; they are never logged.
    ///   - tls: A private certificate authority or a client certificate.
    public init(urls: [URL], headers: [String: String] = [:], tls: HTTPClientTLS = HTTPClientTLS()) {
        (self.urls, self.headers, self.tls) = (urls, headers, tls)
    }

    /// Posts a message, and returns the body of the response.
    ///
    /// - Throws: `RegionUnavailable` unless a complete response with status 200 arrives; `ReplayMisdirected` for an
    ///   invalid URL.
    public func send(_ message: [UInt8]) async throws -> [UInt8] {
        guard !urls.isEmpty else { throw ReplayMisdirected("The link has no address. Give it that of the controller.") }
        let index = current.withLock { $0 }
        do {
            return try await post(message, to: urls[index])
        } catch {
            current.withLock { if $0 == index { $0 = (index + 1) % urls.count } }
            throw error
        }
    }

    private func post(_ message: [UInt8], to url: URL) async throws -> [UInt8] {
        var request = try CurlRequest("POST", url, type: "text/plain", headers: headers, tls: tls, body: message)
        request.silenceSecondsMax = Self.silenceSecondsMax
        request.isUrgent = ControlMessage.isLeaseRequest(message)
        let response: CurlResponse
        do {
            response = try await CurlClient.send(request)
        } catch {
            throw RegionUnavailable(error, from: url.shown)
        }
        guard response.status == 200, !response.isBroken else {
            throw RegionUnavailable("\(url.shown) answered \(response.status): \(response.excerpt)")
        }
        return Array(response.text().utf8)
    }
}
