#if Etcd
import Foundation
import HTTPTypes
import Hummingbird
import RaftApply
import TextFormats

/// The page at `/`: three files that are part of the program, and that show the answer of `/overview`.
enum StatusPage {
    /// The browser runs no other script, and reaches no other server, whatever a name or a message contains.
    private static let policy =
        "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src data:; "
        + "base-uri 'none'; form-action 'none'; frame-ancestors 'none'"

    private static let files = [
        "/": ("html", PackageResources.page_html), "/page.css": ("css", PackageResources.page_css),
        "/page.js": ("javascript", PackageResources.page_js),
    ]

    static func hasFile(_ path: String) -> Bool { files[path] != nil }

    /// The answer for one of the page's files; nil for another path.
    static func file(_ path: String) -> Response? {
        guard let (type, bytes) = files[path] else { return nil }
        var response = Response(.ok, type: "text/\(type); charset=utf-8", bytes)
        response.headers[.contentSecurityPolicy] = policy
        response.headers[.xContentTypeOptions] = "nosniff"
        response.headers[.cacheControl] = "no-cache"
        return response
    }
}

extension NodeAPI {
    /// The status, with its problems and the last hour of each queue.
    func overview() async throws -> JSON {
        let status = try await status()
        let problems = try JSONDecoder().decode(ClusterStatus.self, from: Data(status.line.utf8)).problems(
            endpoint.base
        )
        let now = history.sample(try await controller.view(.local).queues, replica)
        return .object([
            ("status", status), ("problems", .array(problems.map(\.json))), ("history", history.json(and: now)),
        ])
    }
}
#endif
