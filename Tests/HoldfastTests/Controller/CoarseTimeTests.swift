import Holdfast
import HoldfastPlatform
import TestSupport
import Testing

@testable import HoldfastCore

@Suite("The shared timer", .throttled) struct CoarseTimeTests {
    @Test("a sleep ends at a tick, at most a quarter of a second from its deadline") func rounding() throws {
        for now in Int64(10_000)..<10_500 {
            for milliseconds in [500, 937, 1000, 1500] as [Int64] {
                let tick = try #require(SharedTimer.tick(after: milliseconds, from: now))
                #expect(tick.isMultiple(of: 500) && abs(tick - now - milliseconds) <= 250)
            }
        }
        for exact in [0, 499, .max] as [Int64] { #expect(SharedTimer.tick(after: exact, from: 10_000) == nil) }
    }

    @Test("a cancellation ends one sleep, and the others of its tick still end") func cancellation() async throws {
        let sleeps = (0..<100).map { number in
            Task { try await CoarseTime().sleep(milliseconds: number % 4 == 0 ? 60_000 : 500) }
        }
        for (number, sleep) in sleeps.enumerated() where number % 2 == 0 { sleep.cancel() }
        for (number, sleep) in sleeps.enumerated() {
            if number % 4 == 0 { await #expect(throws: CancellationError.self) { try await sleep.value } }
            if number % 2 == 1 { try await sleep.value }
        }
    }

    @Test("a timeout expires unless it is cancelled, whether it shares the timer or not", arguments: [400, 1000])
    func timeout(milliseconds: Int64) async {
        let (expiries, expired) = AsyncStream<String>.makeStream()
        UnlikelyTimeout(milliseconds: milliseconds, by: SystemTime()) { expired.yield("cancelled") }.cancel()
        let later = UnlikelyTimeout(milliseconds: milliseconds + 100, by: SystemTime()) { expired.yield("kept") }
        #expect(await expiries.first { _ in true } == "kept")
        later.cancel()
    }
}
