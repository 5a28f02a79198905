#if Server
import Foundation
import HTTPTypes
import Hummingbird
import ServerAPI

/// Refuses requests that a web page made a browser send.
///
/// A page can send requests to every address that the browser reaches, and the browser then names the page's origin. If
/// the owner of the page lets its name lead to this machine, the origin looks right, but the host is not this replica's.
struct BrowserRules: Sendable {
    /// The names of this replica, besides addresses and `localhost`.
    private let names: Set<String>

    /// `names`: The hosts in this replica's addresses.
    init(names: [String]) {
        let host = ProcessInfo.processInfo.hostName
        self.names = Set((names + [host, String(host.prefix { $0 != "." })]).map { $0.lowercased() })
    }

    /// Throws ``BadRequest`` if the request comes from a page of another site.
    ///
    /// `isLocal`: Whether the client is on this machine. Other clients may use any name, such as that of a load balancer.
    func check(_ head: HTTPRequest, isLocal: @autoclosure () -> Bool) throws {
        let authority = (head.authority ?? "").lowercased()
        if let origin = head.headerFields[.origin]?.lowercased(), origin != "http://" + authority,
            origin != "https://" + authority
        {
            throw BadRequest(
                "A page of '\(origin)' may not use this replica. Nothing was changed. Send requests without 'Origin'.",
                403,
                "foreignOrigin"
            )
        }
        guard !isOwn(authority), isLocal() else { return }
        throw BadRequest(
            "'\(authority)' is not this replica. Nothing was changed. Use its address, 'localhost', this machine's host "
                + "name, or the host of --advertise.",
            403,
            "foreignHost"
        )
    }

    private func isOwn(_ authority: String) -> Bool {
        let host = authority.prefix { $0 != ":" }
        // No name begins with a bracket, or consists of digits and dots.
        if authority.hasPrefix("[") || host.allSatisfy({ $0 == "." || ("0"..."9").contains($0) }) { return true }
        return host == "localhost" || host.hasSuffix(".localhost") || names.contains(String(host))
    }
}
#endif
