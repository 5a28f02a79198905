import Holdfast
import HoldfastPlatform
import HoldfastTesting
import TestSupport
import Testing

@Suite("The continuous comparison of the regions' databases", .throttled, .needsPython) struct RowComparisonTests {
    @Test("under load, equal databases are never reported, and an edited row is") func load() async throws {
        try await WALDeployment.run { d in
            try await d.us.submit("fill", "\(WALRegion.numbers(4500)) INSERT INTO items SELECT 10000 + i, 0 FROM s")
            let writers = (0..<4).map { writer in
                Task {
                    for number in 0... {
                        try await d.us.submit("\(writer) \(number)", "UPDATE items SET n = n + 1 WHERE id LIKE '%00'")
                    }
                }
            }
            defer { for writer in writers { writer.cancel() } }
            for _ in 0..<3 {
                let report = try await d.verify()
                #expect(report.differences.isEmpty && report.lastPass?.rows == 4501)
            }
            _ = try await beside { try d.eu.sql.run("UPDATE items SET n = -1 WHERE id = '12345'") }
            try await until { try await !d.comparison.differences.isEmpty }
            let range = "id > '12000' AND id <= '14000'"
            #expect(
                try await d.comparison.differences == [
                    .init(region: "eu", others: ["ap", "us"], table: "items", range: range, isOutvoted: true)
                ]
            )
        }
    }

    @Test("an outvoted region ranks last until it is equal again, through a restart and without a majority")
    func votes()
        async throws
    {
        try await WALDeployment.run { d in
            try d.us.sql.run("UPDATE items SET n = 2")
            #expect(try await d.verify().outvoted == ["us"])
            try d.ap.sql.run("UPDATE items SET n = 2")
            #expect(try await d.verify().outvoted == ["eu"])
            d.us.faults.withLock { $0.isUnreachable = true }
            try await d.closeStore()
            try await d.openStore()
            try await d.controller.demoteAndPromote("us")
            #expect(try d.controller.actingPrimary == "ap")
            let report = try await d.verify(without: ["us"])
            #expect(report.outvoted == ["eu"] && report.differences.map(\.region) == ["eu"])
            try d.eu.sql.run("UPDATE items SET n = 2")
            #expect(try await d.verify(without: ["us"]).differences.isEmpty)
        }
    }

    @Test("a region that does not announce the comparison gets no sample, and two others have no majority")
    func uncompared() async throws {
        let settings: WALRegion.Settings = { $1.comparesRows = $0 != "ap" }
        try await WALDeployment.run(settings: settings) { d in
            try d.eu.sql.run("CREATE TABLE extra (x)")
            let report = try await d.verify(without: ["ap"])
            #expect(report.differences.map(\.region) == ["eu", "us"] && report.outvoted.isEmpty)
            #expect(report.gap(of: "ap") != nil && !d.ap.responses.withLock { $0.joined().contains("sample") })
            try d.eu.sql.run("DROP TABLE extra")
            #expect(try await d.verify(without: ["ap"]).differences.isEmpty)
        }
    }
}
