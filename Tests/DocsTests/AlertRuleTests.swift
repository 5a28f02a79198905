import Foundation
import TestSupport
import Testing

@Suite("The alert rules for Prometheus", .throttled) struct AlertRuleTests {
    private static let tests = ["Tests/Alerts/incidents.yml", "Tests/Alerts/constructed.yml"]

    private func text(_ path: String) throws -> String { try String(contentsOf: Tool.source(path), encoding: .utf8) }

    @Test("each incident has its alerts and no others, and a rolling restart has none", .integration(needs: "promtool"))
    func incidents() throws {
        let words = ["promtool", "test", "rules"] + Self.tests.map { Tool.source($0).path }
        let outcome = try Tool.run(words, program: "/usr/bin/env")
        #expect(outcome.status == 0, "\(outcome.output)\(outcome.errorOutput)")
    }

    @Test("each alert fires in a test, and names a page of the manual") func pages() throws {
        let (rules, tests) = (try text("Packaging/alerts.yml"), try Self.tests.map(text).joined())
        let alerts = rules.components(separatedBy: "- alert: ").dropFirst()
        #expect(alerts.count > 10)
        for alert in alerts {
            let name = alert.prefix { $0 != "\n" }
            #expect(tests.contains(#"alertname=\"\#(name)\""#), "no test has \(name)")
            // Tools/lint-manual checks that the page and its heading exist.
            let page = alert.firstMatch(of: /page: \w+\.md/)
            #expect(page != nil, "\(name) names no page")
        }
    }
}
