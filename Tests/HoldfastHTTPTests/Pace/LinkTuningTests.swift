import Holdfast
import TestSupport
import Testing

@testable import HoldfastCore

@Suite("The tuning for a long link", .throttled) struct LinkTuningTests {
    @Test("a receiver that fails above the base size loses little time, and gets larger batches once it takes them")
    func failingReceiver() {
        var growth = BatchGrowth(from: 256)
        var (now, lost): (Int64, Int64) = (0, 0)
        while now < 3_600_000 {
            let fails = growth.entries > 256
            now += fails ? 30_000 : 100
            lost += fails ? 30_000 : 0
            if fails {
                growth.recordFailure(growth.entries, after: 30_000, at: now)
            } else {
                growth.succeeded(256, after: 100, timely: 1000, at: now)
            }
        }
        #expect(lost > 0 && lost <= now / 10)
        for _ in 0..<3100 {
            now += 100
            growth.succeeded(growth.entries, after: 100, timely: 1000, at: now)
        }
        #expect(growth.entries == BatchGrowth.entriesMax)
    }

    @Test("batches stop growing where a slow receiver's responses become late", arguments: [1, 3, 20] as [Int64])
    func slowReceiver(millisecondsPerEntry: Int64) {
        var growth = BatchGrowth(from: 256)
        for step: Int64 in 0..<100 {
            growth.succeeded(
                growth.entries,
                after: Int64(growth.entries) * millisecondsPerEntry,
                timely: 1000,
                at: step
            )
            #expect(growth.entries == 256 || Int64(growth.entries) * millisecondsPerEntry <= 2000)
        }
    }

    @Test("a position that is sent again begins a new stream with one batch") func streams() {
        var tuning = LinkTuning()
        func send(_ position: UInt64) -> LinkTuning.Sent {
            let entry = QueueEntry(position: position, enqueuedAt: Timestamp(milliseconds: 1), write: write(position))
            return tuning.prepareSend(QueueEntries([entry]), after: nil, isGrown: false, isPlain: false, at: 0)
        }
        let (first, second) = (send(1), send(2))
        tuning.succeeded(second, ReceiverFeatures(headers: ["holdfast-window": "8"]), after: 1, timeout: 1000, at: 0)
        #expect(first.options.stream == second.options.stream && tuning.window == 2)
        #expect(send(2).options.stream != second.options.stream)
        #expect(tuning.window == 1)
    }

    @Test(
        "steady writes wait neither behind a full window at a slow receiver, nor for the responses on a long link",
        arguments: [0, 20, 200] as [Int64],
        [1, 15, 40] as [Int64]
    )
    func steadyWrites(roundTrip: Int64, transaction: Int64) {
        var tuning = LinkTuning()
        var flights: [(sent: LinkTuning.Sent, started: Int64, ends: Int64)] = []
        var (lastStart, receiverIsFree, delays): (Int64, Int64, [Int64]) = (0, 0, [])
        let features = ReceiverFeatures(headers: ["holdfast-window": "16"])
        // A write is appended in every millisecond, and the receiver applies one batch at a time.
        for now: Int64 in 1...20_000 {
            while let flight = flights.first, flight.ends <= now {
                tuning.succeeded(flight.sent, features, after: now - flight.started, timeout: 30_000, at: now)
                flights.removeFirst()
            }
            guard flights.isEmpty || flights.count < tuning.window && now - lastStart >= tuning.spacingMilliseconds
            else { continue }
            let entry = QueueEntry(position: UInt64(now), enqueuedAt: Timestamp(milliseconds: now), write: write(1))
            let after = flights.isEmpty ? nil : UInt64(lastStart)
            let sent = tuning.prepareSend(QueueEntries([entry]), after: after, isGrown: false, isPlain: false, at: now)
            receiverIsFree = max(receiverIsFree, now + roundTrip / 2) + transaction
            delays += (lastStart..<now).map { receiverIsFree - $0 }
            flights.append((sent, now, receiverIsFree + roundTrip / 2))
            lastStart = now
        }
        #expect(delays.sorted()[delays.count / 2] <= roundTrip * 6 / 10 + 4 * transaction + 5)
    }

    @Test("the budget admits no more than its size, and gets back what is released") func budget() {
        let budget = FlightBudget(size: 8 << 20)
        var reservations = (0..<256).compactMap { _ in budget.reserve(1 << 20) }
        #expect(reservations.count == 8)
        for reservation in reservations { reservation.shrink(to: 512 << 10) }
        reservations += (0..<256).compactMap { _ in budget.reserve(1) }
        #expect(reservations.count == 8 + 16)
        reservations = []
        #expect(budget.reserve(8 << 20) != nil)
    }
}
