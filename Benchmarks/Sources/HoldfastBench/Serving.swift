import Foundation
import Holdfast

/// `HoldfastBench --serve DIRECTORY`: the service for `socket_rates.py`.
enum Serving {
    /// Keeps a new store open.
    ///
    /// For each line of input, one task appends for so many seconds, and prints its rate.
    static func run(_ directory: String) async throws {
        let configuration = FailoverConfiguration(local: "us", regions: ["us", "eu"])
        let controller = try await RegionFailoverController.create(at: directory, configuration: configuration)
        let value = String(repeating: "v", count: 128)
        while let seconds = await line().flatMap({ Double($0) }) {
            let start = ContinuousClock.now
            var count = 0
            while ContinuousClock.now - start < .seconds(seconds) {
                try await controller.append(key: "key:\(1_000_000_000 + count)", value: value, to: "eu")
                count += 1
            }
            let rate = Double(count) / ((ContinuousClock.now - start) / .seconds(1))
            try FileHandle.standardOutput.write(contentsOf: Data("\(rate)\n".utf8))
        }
        await controller.close()
    }

    private static func line() async -> String? {
        await withCheckedContinuation { waiting in Thread.detachNewThread { waiting.resume(returning: readLine()) } }
    }
}
