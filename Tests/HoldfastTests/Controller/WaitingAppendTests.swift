import Holdfast
import HoldfastPlatform
import HoldfastTesting
import TestSupport
import Testing

@testable import HoldfastCore
@testable import ReplayStore

@Suite("An append that waits for room", .throttled) struct WaitingAppendTests {
    private let eu: RegionID = "eu-west-1"
    private let ap: RegionID = "ap-northeast-1"

    /// A deployment in which each secondary has room for one entry, and has one.
    private func full() async throws -> Deployment {
        let deployment = try await Deployment(limits: QueueLimits(entriesMax: 1))
        try await deployment.controller.append([write(1)], to: [eu, ap])
        return deployment
    }

    @Test("an append that waits for one of its regions does not take up room in the other one")
    func fanOut() async throws {
        let deployment = try await full()
        let controller = deployment.controller
        let both = Task { [eu, ap] in
            do throws(HoldfastError) {
                try await controller.append([write(2)], to: [eu, ap], waitMilliseconds: 60_000)
                return nil as HoldfastError?
            } catch {
                return error
            }
        }
        try await until { deployment.time.sleepers == 1 }
        async let single = controller.append([write(3)], to: eu, waitMilliseconds: 60_000)
        try await until { deployment.time.sleepers == 2 }
        // Leave room to spare, because the error could name either region if both were full again.
        try await controller.setLimits(QueueLimits(entriesMax: 3), for: eu)
        #expect(try await single.positions == 2..<3)
        // The error of the last refusal is thrown.
        deployment.time.advance(milliseconds: 60_000)
        let error = await both.value
        #expect(error?.code == .full && error?.region == ap)
        await controller.close()
    }

    /// The immediate result of a call; nil if the call waits.
    private func answer(
        _ deployment: Deployment,
        _ call: @escaping @Sendable () async throws(HoldfastError) -> [AppendReceipt]
    ) async throws -> Result<[AppendReceipt], HoldfastError>? {
        let waiting = deployment.time.sleepers
        let answer = Lock<Result<[AppendReceipt], HoldfastError>?>(nil)
        let task = Task {
            do throws(HoldfastError) {
                let receipts = try await call()
                answer.withLock { $0 = .success(receipts) }
            } catch {
                answer.withLock { $0 = .failure(error) }
            }
        }
        try await until { answer.withLock { $0 != nil } || deployment.time.sleepers > waiting }
        let given = answer.withLock { $0 }
        task.cancel()
        await task.value
        return given
    }

    @Test("an append that needs no room is answered at once, even if others wait") func needsNoRoom() async throws {
        let deployment = try await full()
        let controller = deployment.controller
        let (eu, ap) = (eu, ap)
        let first = Task { try await controller.append([write(2)], to: eu, waitMilliseconds: 600_000) }
        try await until { deployment.time.sleepers == 1 }
        func answer(
            _ writes: [OutstandingWrite],
            _ regions: [RegionID],
            ifEpoch: UInt64? = nil
        ) async throws -> Result<[AppendReceipt], HoldfastError>? {
            try await self.answer(deployment) { () throws(HoldfastError) in
                try await controller.append(writes, to: regions, ifEpoch: ifEpoch, waitMilliseconds: 600_000)
            }
        }
        func code(_ answer: Result<[AppendReceipt], HoldfastError>?) -> HoldfastError.Code? {
            if case .failure(let error)? = answer { error.code } else { nil }
        }
        // A repeated append, whose writes the queues have had.
        let repeated = try #require(try await answer([write(1)], [eu, ap])).get()
        #expect(repeated.map(\.duplicates) == [[0], [0]])
        #expect(code(try await answer([write(3)], [eu], ifEpoch: 7)) == .staleEpoch)
        #expect(code(try await answer([write(3)], [eu, "mars"])) == .unknownRegion)
        // An append that can never fit is refused as such, even if another region has no room at the moment.
        for regions in [[eu], [eu, ap], [ap, eu]] {
            guard case .failure(let error)? = try await answer([write(3), write(4)], regions) else {
                Issue.record("two fit into one of \(regions)")
                continue
            }
            #expect(error.code == .full && error.neverFits)
        }
        try await controller.setLimits(.unlimited, for: ap)
        // Any other append waits for its turn, even if there is room.
        #expect(try await answer([write(3)], [ap, eu]) == nil)
        try await controller.acknowledge(eu, through: 1)
        #expect(try await first.value.positions == 2..<3)
        await controller.close()
    }

    @Test("a small append does not overtake a larger one that waits") func order() async throws {
        let deployment = try await Deployment(limits: QueueLimits(entriesMax: 3))
        let controller = deployment.controller
        try await controller.append((1...2).map { write($0) }, to: eu)
        async let large = controller.append([write(3), write(4)], to: eu, waitMilliseconds: 60_000)
        try await until { deployment.time.sleepers == 1 }
        async let small = controller.append([write(5)], to: eu, waitMilliseconds: 60_000)
        try await until { deployment.time.sleepers == 2 }
        try await controller.acknowledge(eu, through: 1)
        #expect(try await large.positions == 3..<5)
        try await controller.acknowledge(eu, through: 2)
        #expect(try await small.positions == 5..<6)
        await controller.close()
    }

    /// Holds the writer in a transaction behind which an attempt of a waiting append is staged.
    private func holdBeforeAttempt(_ controller: RegionFailoverController) async throws -> WriterHold {
        var hold = WriterHold()
        // An attempt of the append can get into the held transaction itself, and then no other attempt follows. So
        // release the writer and hold it again, until an attempt waits behind that transaction.
        try await until {
            hold.begin(controller)
            try await hold.held()
            for _ in 0..<1000 where controller.staged.appends == 0 {
                controller.store.signal.wakeAll()
                await Task.yield()
            }
            return controller.staged.appends == 1
        } step: {
            hold.letGo()
            hold = WriterHold()
        }
        return hold
    }

    @Test("an append whose waiting time is up is refused as full, and not as cancelled") func timeIsUp() async throws {
        let deployment = try await full()
        let controller = deployment.controller
        let waiting = Task { [eu] in
            await code { try await controller.append([write(2)], to: eu, waitMilliseconds: 500) }
        }
        try await until { deployment.time.sleepers == 1 }
        // The append tries again, and this attempt has not begun when the time is up.
        let hold = try await holdBeforeAttempt(controller)
        deployment.time.advance(milliseconds: 500)
        #expect(await waiting.value == .full)
        hold.letGo()
        #expect(try await controller.pendingCount(for: eu) == 1)
        await controller.close()
    }

    @Test("a cancelled append whose outcome is unknown throws the store's error") func unknownOutcome() async throws {
        let deployment = try await full()
        let controller = deployment.controller
        let waiting = Task { [eu] in
            await code { try await controller.append([write(2)], to: eu, waitMilliseconds: 500) }
        }
        try await until { deployment.time.sleepers == 1 }
        let (first, second) = (try await holdBeforeAttempt(controller), WriterHold())
        // This transaction contains the attempt of the append, and makes it fail.
        second.begin(controller, failingWith: HoldfastError(code: .ioFailed, message: "a test"))
        try await until { controller.staged.controls == 1 }
        first.letGo()
        try await second.held()
        waiting.cancel()
        second.letGo()
        #expect(await waiting.value == .ioFailed)
        await controller.close()
    }

    @Test(
        "an append can wait for the longest time that a number can express",
        arguments: [Int64.max, .max - 1] as [Int64]
    )
    func forEver(milliseconds: Int64) async throws {
        for isManual in [true, false] {
            let deployment = try await Deployment(
                limits: QueueLimits(entriesMax: 1),
                source: isManual ? nil : SystemTime()
            )
            let controller = deployment.controller
            deployment.time.advance(milliseconds: 1000)
            try await controller.append([write(1)], to: eu)
            let point = try await controller.syncPoint(for: eu)
            async let passing = controller.wait(for: point, atMost: milliseconds)
            async let appending = controller.append([write(2)], to: eu, waitMilliseconds: milliseconds)
            if isManual { try await until { deployment.time.sleepers == 2 } }
            try await controller.acknowledge(eu, through: 1)
            #expect(try await passing.isComplete)
            #expect(try await appending.accepted == 1)
            await controller.close()
        }
    }
}
