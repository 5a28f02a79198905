import Foundation
import Holdfast
import HoldfastStoreTools
import HoldfastTesting
import TestSupport
import Testing

@testable import ReplayStore

@Suite("The tables of removed regions", .throttled) struct RemovedTablesTests {
    /// Adds a region, gives it a write, and removes it again.
    private func churn(_ controller: RegionFailoverController, rounds: Int) async throws {
        for _ in 0..<rounds {
            try await controller.configure(FailoverConfiguration(local: "us", regions: ["us", "eu", "ap"]))
            try await controller.append([write(1)], to: "ap")
            try await controller.configure(FailoverConfiguration(local: "us", regions: ["us", "eu"]), force: true)
        }
    }

    @Test(
        "the health warns before they use up LMDB's handles, and a restart frees them",
        arguments: Rounds.quarter([false, true])
    )
    func restart(isKilled: Bool) async throws {
        let deployment = try await Deployment(["us", "eu"])
        var controller = deployment.controller
        try await controller.append([write(7)], to: "eu")
        try await churn(controller, rounds: 700)
        #expect(await controller.health().concerns.isEmpty)
        try await churn(controller, rounds: 100)
        #expect(await controller.health().concerns == ["many regions were removed; restart to free their tables"])

        // A copy of the open store has what a kill would leave, including the journal.
        let path = isKilled ? deployment.directory.appending("killed") : deployment.path
        if isKilled {
            let files = FileManager.default
            try files.createDirectory(atPath: path, withIntermediateDirectories: false)
            for name in try files.contentsOfDirectory(atPath: deployment.path) where !name.hasSuffix(".sock") {
                try files.copyItem(atPath: "\(deployment.path)/\(name)", toPath: "\(path)/\(name)")
            }
        }
        await controller.close()
        controller = try await .open(at: path, options: Deployment.options, time: deployment.time)
        #expect(await controller.health().concerns.isEmpty)
        try await churn(controller, rounds: 300)
        #expect(try await controller.statistics().map(\.entries) == [1, 0])
        await controller.close()
        #expect(try StoreCheck.run(path, level: .deep).findings.filter { $0.severity == .error } == [])
    }
}
