internal import FoundationEssentials
internal import HoldfastCore
internal import HoldfastCurl
private import HoldfastPlatform
private import HoldfastTextFormats

/// Builds the errors of a ``NodeClient``, and attributes each one either to the node or to a proxy on the way.
///
/// A node reports every error as a JSON object with one of its own codes. Any other response is not the node's.
struct NodeErrors: Sendable {
    /// Marked, so that `holdfast append` can say which lines its earlier requests have queued.
    private static let unchanged: ErrorText = "\("Nothing was changed", as: .nothingQueued)"
    private static let inDoubt: ErrorText = "The outcome is unknown: check the state before you repeat the command"

    private let base: String
    private let url: URL

    init(_ base: String, _ url: URL) { (self.base, self.url) = (base, url) }

    /// The error for a complete response that reports no success.
    func refusal(_ response: CurlResponse, requestBytes: Int, isChange: Bool) -> HoldfastError {
        if let error = errorOfNode(in: response) { return error }
        let what: ErrorText =
            "A proxy or another server responded in place of the node at \(base), with the status \(response.status)"
        let login: ErrorText =
            "The tool cannot log in: it sends only HOLDFAST_TOKEN and HOLDFAST_CERTIFICATE. Let the proxy pass these "
            + "requests, or use the node's own address."
        switch response.status {
        case 200: return error(.notPermitted, "\(what) and a web page, such as a login. \(Self.unchanged). \(login)")
        case 300..<400:
            let target = response.headers["location"].flatMap { URL(string: $0, relativeTo: url)?.absoluteURL.shown }
            return error(
                .unknownCommand,
                "\(what), a redirect to \(target ?? "another address"). \(Self.unchanged). If the node is there, "
                    + "correct the URL. \(login)"
            )
        case 401, 407, 511: return error(.notPermitted, "\(what), and demands a login. \(Self.unchanged). \(login)")
        case 403:
            return error(
                .notPermitted,
                "\(what). It demands a login, or a firewall has denied the request, which had \(requestBytes) bytes. "
                    + "\(Self.unchanged). \(login)"
            )
        case 413:
            var tooLarge = error(
                .tooLarge,
                "\(what): a body of \(requestBytes) bytes is too large for it. \(Self.unchanged). Raise its limit "
                    + "(client_max_body_size in nginx), or give 'append' a smaller --batch."
            )
            tooLarge.field = NodeClient.proxyLimit
            return tooLarge
        case let status where response.isTemporaryError || status >= 500 && response.configurationError == nil:
            return noResponse("a proxy returned the status \(status)", isInDoubt: isChange)
        default:
            let advice = response.configurationError ?? "Check the URL and that server's log"
            return error(.unknownCommand, "\(what). \(Self.unchanged). \(advice).")
        }
    }

    /// The error for a request whose response is missing or incomplete.
    func noResponse(_ reason: String, isInDoubt: Bool) -> HoldfastError {
        let what: ErrorText = "\(base) does not respond: \(reason)"
        guard !isInDoubt else { return error(.outcomeUnknown, "\(what). \(Self.inDoubt).") }
        return error(
            .closed,
            "\(what). \(Self.unchanged). Check the URL and whether the node is running, or use another replica."
        )
    }

    /// The error for a response with the status 200 that cannot be decoded.
    func unreadable(_ reason: String) -> HoldfastError {
        error(
            .unknownCommand,
            "The response of \(base) cannot be read: \(reason). Check that the URL leads to a holdfast-node that is no "
                + "newer than this tool, and that no proxy responds in its place."
        )
    }

    /// The error that the node itself has sent; nil if the response is not the node's.
    private func errorOfNode(in response: CurlResponse) -> HoldfastError? {
        guard let json = try? JSON(parsing: response.body),
            let fields = try? JSONFields(json: json)?.required("error", JSONFields.self),
            let code = try? fields.required("code", String.self), let error = try? HoldfastError(fields)
        else { return nil }
        let rejected = "The node rejected the request: \(error.message)"
        switch code {
        case "unauthorized", "forbidden":
            return HoldfastError(code: .notPermitted, message: "\(rejected) Set HOLDFAST_TOKEN to one of its tokens.")
        case "otherUser": return HoldfastError(code: .notPermitted, message: rejected)
        case "foreignHost", "foreignOrigin":
            return HoldfastError(code: .notPermitted, message: "\(rejected) A proxy may have set that header.")
        // Some gateways use the same JSON form for their own errors.
        case _ where [401, 403].contains(response.status) || code.first?.isLowercase != true: return nil
        // Released nodes give an unknown route the same status and code as a wrong parameter, so only the text tells.
        case _ where error.message.hasPrefix("There is no POST"):
            return HoldfastError(
                code: .unknownCommand,
                message: "The response of \(base) is not that of a current holdfast-node: \(error.message) Check the "
                    + "path in the URL, which a proxy must remove, or update the node."
            )
        default: return error
        }
    }

    private func error(_ code: HoldfastError.Code, _ text: ErrorText) -> HoldfastError {
        guard let variable = proxyVariable else { return HoldfastError(code: code, text: text) }
        // Name only the variable, because its value can contain a password.
        return HoldfastError(
            code: code,
            text: "\(text) The variable \(variable) sends requests through a proxy; to reach the node directly, add "
                + "\(url.host() ?? "its host") to no_proxy."
        )
    }

    /// The environment variable from which libcurl takes a proxy; nil if there is none, or `no_proxy` names the host.
    private var proxyVariable: String? {
        func isSet(_ name: String) -> Bool { System.variable(name)?.isEmpty == false }
        let host = "." + (url.host() ?? "").lowercased()
        let exempt = ["no_proxy", "NO_PROXY"].first(where: isSet).flatMap { System.variable($0) } ?? ""
        let domains = exempt.lowercased().split { $0 == "," || $0 == " " }
        guard exempt != "*", !domains.contains(where: { host.hasSuffix($0.hasPrefix(".") ? "\($0)" : ".\($0)") }) else {
            return nil
        }
        let names = url.scheme?.lowercased() == "https" ? ["https_proxy", "HTTPS_PROXY"] : ["http_proxy"]
        return (names + ["all_proxy", "ALL_PROXY"]).first(where: isSet)
    }
}
