#if Etcd
import TestSupport
import Foundation
@testable import HoldfastNode
import HTTPTypes
import Hummingbird
import RegionFailover
import Testing

@Suite("The parameters of a request", .throttled) struct ParameterTests {
    private func request(_ method: HTTPRequest.Method, _ uri: String, _ body: String = "") -> APIRequest {
        APIRequest(HTTPRequest(method: method, scheme: nil, authority: nil, path: uri), body: Array(body.utf8))
    }

    private func refusal(_ method: HTTPRequest.Method, _ uri: String, _ body: String = "") -> String? {
        do {
            try request(method, uri, body).checkParameters()
            return nil
        } catch {
            return (error as? BadRequest)?.message
        }
    }

    @Test("a parameter that a request does not take is refused, and so is a guard in the wrong place")
    func unknown() {
        for (uri, body, word) in [
            ("/fail?region=ap&epcoh=3", "", "'epcoh'; it has region, to, force, epoch"),
            ("/fail?region=ap&epoch=3&epoch=4", "", "'epoch' is given twice"),
            ("/fail?region=ap&region=eu", "", "'region' is given twice"),
            ("/fail?region=ap", "epoch=3", "takes no body"),
            ("/append?regions=eu", "{}", "'regions'"), ("/drain?region=eu&Max=1", "", "'Max'"),
            ("/raise-version?force=true", "", "'force'"), ("/dlq/drop?region=eu&positions=4", "", "'positions'"),
        ] {
            #expect(
                refusal(.post, uri, body)?.contains(word) == true,
                "\(uri): \(refusal(.post, uri, body) ?? "taken")"
            )
        }
        #expect(refusal(.get, "/state?consistancy=local")?.contains("'consistancy'") == true)
        #expect(refusal(.get, "/batches?region=eu&epoch=3")?.contains("'epoch'") == true)
        for uri in ["/fail?region=ap&to=eu&force=true&epoch=3", "/append?region=ap&region=eu", "/nothing?x=1"] {
            #expect(refusal(.post, uri) == nil, "\(uri)")
        }
        for body in ["", "{}", " null\n"] { #expect(refusal(.post, "/fail?region=ap", body) == nil) }
        // Probes may add parameters of their own.
        #expect(refusal(.get, "/live?probe=1") == nil)
    }

    @Test("a plus in a parameter is a space, and an encoded one is a plus") func plus() {
        let call = request(.post, "/dlq/retry?region=eu&key=user+7%2B%20a%")
        #expect(call.query.map(\.value) == ["eu", "user 7%2B%20a%"])
        #expect(request(.post, "/a+b?key=user+7%2B%20a").query.map(\.value) == ["user 7+ a"])
        #expect(request(.post, "/a+b?key=1").path == "/a+b")
    }
}
#endif
