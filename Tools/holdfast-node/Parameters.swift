#if Etcd
import HTTPTypes
import Hummingbird

// The parameters that each request takes. Any other one is refused, since a misspelled guard would guard nothing.

extension APIRequest {
    /// The parameters that each path takes; those with a star can be repeated.
    ///
    /// Paths for probes and scrapers are left out, because such programs may add parameters of their own.
    private static let reads = [
        "/state": "consistency", "/configuration": "consistency", "/plan": "consistency", "/digest": "index",
        "/batches": "region max consistency", "/replay": "region consistency", "/status": "", "/deliveries": "",
        "/lead": "after consistency", "/overview": "",
        "/dlq": "region from max values position* key all consistency",
    ]
    private static let changes = [
        "/configure": "epoch", "/append": "region* epoch", "/acknowledge": "region through epoch",
        "/drain": "region max epoch", "/heartbeat": "region epoch", "/fail": "region to force epoch primaryIsOff",
        "/switchover": "region epoch withinMs", "/lead": "region process drained epoch",
        "/readmit": "region maximumPending force epoch",
        "/pause": "region reason epoch", "/resume": "region epoch", "/replay": "region epoch",
        "/clear-resync": "region epoch", "/dlq/retry": "region position* key all dropReplaced force epoch",
        "/dlq/drop": "region position* key all epoch", "/check-digest": "epoch", "/raise-version": "epoch",
        "/snapshot": "epoch", "/link": "",
    ]
    private static let withBody: Set<String> = ["/append", "/configure", "/replay", "/link"]

    /// Throws ``BadRequest`` if the request has a parameter that it does not take, or one twice.
    func checkParameters() throws {
        guard let names = (method == .post ? Self.changes : Self.reads)[path]?.split(separator: " ") else { return }
        var seen: Set<String> = []
        for (name, _) in query {
            guard names.contains(where: { $0 == name || $0 == name + "*" }) else {
                let known = names.map { $0.filter { $0 != "*" } }.joined(separator: ", ")
                throw BadRequest(
                    "\(path) has no parameter '\(name)'\(known.isEmpty ? "" : "; it has \(known)"). Nothing was changed."
                )
            }
            guard seen.insert(name).inserted || names.contains(where: { $0 == name + "*" }) else {
                throw BadRequest("'\(name)' is given twice. Nothing was changed.")
            }
        }
        // `curl -d epoch=3` sends the guard in the body.
        guard method == .post, !Self.withBody.contains(path), !["", "{}", "null"].contains(bodyText) else { return }
        throw BadRequest("\(path) takes no body: write its parameters behind the path. Nothing was changed.")
    }

    /// The beginning of the body, without spaces.
    private var bodyText: String {
        String(decoding: body.prefix(64), as: UTF8.self).filter { !$0.isWhitespace }
    }
}
#endif
