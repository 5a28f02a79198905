#if Server
import HoldfastServerAPI
import NIOCore
import NIOHTTP1

/// What a connection remembers of a request in order to respond to it.
///
/// The defaults are for a request whose head is incomplete or malformed.
struct Exchange {
    var label = RequestMetrics.Label()
    var begunAt = NIODeadline.now()
    var version = HTTPVersion.http1_1
    /// Whether the response has no body, because the method is `HEAD`.
    var omitsBody = false
    var isCompressed = false
    /// Whether the connection ends after the response.
    var isLast = true

    func head(of response: APIResponse) -> HTTPResponseHead {
        var fields: [(String, String)] = []
        fields.reserveCapacity(response.headers.count + 4)
        fields.append(("Date", HTTPDate.now))
        if let type = response.contentType { fields.append(("Content-Type", type)) }
        for (name, value) in response.headers { fields.append((name, value)) }
        switch response.body {
        case .bytes(let bytes): if response.status != 204 { fields.append(("Content-Length", String(bytes.count))) }
        case .file(_, let size): fields.append(("Content-Length", String(size)))
        }
        if isLast || version == .http1_0 { fields.append(("Connection", isLast ? "close" : "keep-alive")) }
        let status = HTTPResponseStatus(statusCode: response.status)
        return HTTPResponseHead(version: version, status: status, headers: HTTPHeaders(fields))
    }
}

extension Exchange {
    init(_ request: APIRequest, _ head: HTTPRequestHead, _ fields: RequestFields) {
        self.init(label: .init(request), version: head.version, omitsBody: head.method == .HEAD)
        // In these cases, it is uncertain where the next request begins. For HTTP/1.0, see RFC 9112, section 6.1.
        isLast =
            !head.isKeepAlive || head.method == .CONNECT || fields.upgrade != nil && !fields.offersRegularUpgrade
            || head.version == .http1_0 && fields.transferEncoding != nil
    }
}

extension HTTPRequestHead {
    /// The path and the query, without the scheme and the host that a client may send before them.
    var target: String {
        guard uri.utf8.first != UInt8(ascii: "/"), let scheme = uri.firstRange(of: "://") else { return uri }
        let rest = uri[scheme.upperBound...].drop { $0 != "/" && $0 != "?" }
        return rest.first == "/" ? String(rest) : "/\(rest)"
    }
}
#endif
