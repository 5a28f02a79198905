public import FoundationEssentials
public import HoldfastCore
private import HoldfastCurl
private import HoldfastTextFormats

/// Requests leases from a controller that serves `POST /lead`, as `holdfast-node` does.
///
/// Pass ``lease(_:)`` to a `LeadKeeper` as its `ask` closure. Proxies are configured by the environment, as for
/// ``HTTPSink``.
public struct HTTPLeaseClient: Sendable {
    /// The controller's base URL, with the headers and the TLS settings.
    private let controller: HTTPSink

    /// Creates a client.
    ///
    /// - Parameters:
    ///   - url: The controller's base URL, to whose path `/lead` is appended.
    ///   - headers: Additional headers, such as `Authorization`; they are never logged.
    ///   - tls: The certificate authority and the client certificate for an `https` address.
    public init(url: URL, headers: [String: String] = [:], tls: HTTPClientTLS = HTTPClientTLS()) {
        self.init(HTTPSink(url: url, headers: headers, tls: tls))
    }

    package init(_ controller: HTTPSink) { self.controller = controller }

    /// Sends one request, and returns the controller's response.
    ///
    /// It sets no timeout, because the keeper cancels a request that takes too long.
    ///
    /// - Throws: `RegionUnavailable` unless a lease or a refusal arrives; `ReplayMisdirected` for an invalid URL.
    public func lease(_ request: LeaseRequest) async throws -> Lease {
        let headers: [String: String]
        do throws(TextFile.Fault) { headers = try controller.readHeaders() } catch { throw RegionUnavailable(error) }
        var post = try CurlRequest(
            "POST",
            controller.url,
            as: address(for: request),
            type: "text/plain",
            headers: headers,
            tls: controller.tls,
            body: []
        )
        post.isUrgent = true
        let response: CurlResponse
        do throws(CurlError) {
            response = try await CurlClient.send(post)
        } catch {
            throw RegionUnavailable(error, from: controller.shown)
        }
        let fields = (try? JSON(parsing: response.body)).flatMap { JSONFields(json: $0) }
        if response.status == 200, let fields, let lease = try? Lease(fields) { return lease }
        // A node explains its own errors, whereas the status is all that a proxy's page says.
        let message = try? fields?.required("error", JSONFields.self).required("message", String.self)
        let details = [response.configurationError, response.isWebPage ? nil : response.excerpt].compactMap(\.self)
        let cause =
            message ?? (response.status == 200 ? "that is no lease; check the URL" : details.joined(separator: ". "))
        var failure = RegionUnavailable(
            "\(controller.shown) answered \(response.status)" + (cause.isEmpty ? "" : ": \(cause)")
        )
        failure.status = response.status
        throw failure
    }

    /// The characters of a region's name need no escaping.
    private func address(for request: LeaseRequest) -> String {
        let own = [
            "region=\(request.region)", "process=\(request.process)", request.drained.map { "drained=\($0)" },
            request.waitsForBacklog ? nil : "waitsForBacklog=false", request.epochSeen.map { "epochSeen=\($0)" },
            request.outbox.map { "cluster=\($0.cluster)" }, request.outbox.map { "nonce=\($0.nonce)" },
        ]
        return HTTPAddress.text(of: "lead", at: controller.text, parameters: own.compactMap(\.self))
    }
}
