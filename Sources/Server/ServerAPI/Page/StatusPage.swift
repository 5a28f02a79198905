internal import HoldfastCore
internal import HoldfastTextFormats
internal import RaftApply

/// The status page at `/`: three files that are embedded in the program and render the response of `/overview`.
enum StatusPage {
    /// A content security policy that blocks foreign scripts and servers, whatever a region name or message contains.
    private static let policy: StaticString = """
        default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src data:; \
        base-uri 'none'; form-action 'none'; frame-ancestors 'none'
        """

    /// The routes of the page's static files, which contain no data and so need no token; the page prompts for one.
    static let routes = [
        route("/", "text/html; charset=utf-8", PackageResources.page_html),
        route("/page.css", "text/css; charset=utf-8", PackageResources.page_css),
        route("/page.js", "text/javascript; charset=utf-8", PackageResources.page_js),
    ]

    private static func route(_ path: String, _ type: StaticString, _ bytes: [UInt8]) -> Route {
        .get(
            path,
            role: nil,
            summary: "Returns a file of the status page.",
            parameters: nil,
            // The OpenAPI document names the media type without its parameters.
            returns: .other(type: String(type.description.prefix { $0 != ";" }))
        ) { _, _ in
            var response = APIResponse(type: type, bytes)
            response.headers = [
                ("Content-Security-Policy", policy), ("X-Content-Type-Options", "nosniff"),
                ("Cache-Control", "no-cache"),
            ]
            return response
        }
    }
}

extension NodeAPI {
    /// Builds the response to `/overview`: the status, its problems, and the last hour of each queue's statistics.
    func overview() async throws -> JSON {
        let (status, facts) = try await status()
        let problems = try ClusterStatus(status).problems(facts.server.address)
        let now = history.sample(facts.view.queues, at: backend.time)
        return .object([
            ("status", status), ("problems", .array(problems.map(\.json))), ("history", history.json(and: now)),
        ])
    }
}
