internal import Holdfast
internal import HoldfastTextFormats
internal import RaftApply

/// The status page at `/`: three files that are embedded in the program and render the response of `/overview`.
enum StatusPage {
    /// A content security policy that blocks foreign scripts and servers, whatever a region name or message contains.
    private static let policy =
        "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src data:; "
        + "base-uri 'none'; form-action 'none'; frame-ancestors 'none'"

    /// The routes of the page's static files, which contain no data and so need no token; the page prompts for one.
    static let routes = [
        route("/", "html", PackageResources.page_html), route("/page.css", "css", PackageResources.page_css),
        route("/page.js", "javascript", PackageResources.page_js),
    ]

    private static func route(_ path: String, _ type: String, _ bytes: [UInt8]) -> Route {
        .get(
            path,
            role: nil,
            summary: "Returns a file of the status page.",
            parameters: nil,
            returns: .other(type: "text/\(type)")
        ) { _, _ in
            var response = APIResponse(type: "text/\(type); charset=utf-8", bytes)
            response.headers["Content-Security-Policy"] = policy
            response.headers["X-Content-Type-Options"] = "nosniff"
            response.headers["Cache-Control"] = "no-cache"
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
