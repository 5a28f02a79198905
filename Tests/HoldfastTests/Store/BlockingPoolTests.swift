import Dispatch
import HoldfastPlatform
import TestSupport
import Testing

@Suite("Threads for reads", .timeout(minutes: 1), .throttled) struct BlockingPoolTests {
    @Test("jobs that hang take only their own pool's threads, and the others wait in order") func hanging() async {
        let (disk, order) = (DispatchSemaphore(value: 0), Lock<[Int]>([]))
        let pools = (0..<24).map { _ in BlockingPool(label: "test", threadsMax: 1) }
        for pool in pools {
            await withCheckedContinuation { started in
                pool.run {
                    started.resume()
                    disk.wait()
                }
            }
        }
        for number in 1...5 { pools[0].run { order.withLock { $0.append(number) } } }
        await withCheckedContinuation { done in BlockingPool(label: "test", threadsMax: 1).run { done.resume() } }
        #expect(order.withLock { $0.isEmpty })
        for _ in pools { disk.signal() }
        await withCheckedContinuation { done in pools[0].run { done.resume() } }
        #expect(order.withLock { $0 } == [1, 2, 3, 4, 5])
    }
}
