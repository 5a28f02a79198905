import Holdfast
import HoldfastStoreTools
import HoldfastTesting
import RegionFailover
import ReplayFormat
import ReplayStore
import TestSupport
import Testing

@Suite("The history", .throttled) struct KeptChangesTests {
    /// A deployment with one switchover, long before its queue became empty for the last time.
    private func switchedLongAgo() async throws -> (Deployment, switchover: [FailoverEvent]) {
        let deployment = try await Deployment(["us", "eu"], historyCapacity: 16)
        let controller = deployment.controller
        let switchover = try await controller.switchover(to: "eu").events
        for sequence in 1...40 as ClosedRange<UInt64> {
            try await controller.append([write(sequence)], to: "us")
            try await controller.acknowledge("us", through: sequence)
        }
        return (deployment, switchover)
    }

    @Test("the history keeps a change of the acting primary, however often queues become empty later")
    func lead() async throws {
        let (deployment, switchover) = try await switchedLongAgo()
        #expect(try await deployment.controller.history().map(\.name) == Array(repeating: "replayed", count: 16))
        #expect(try await deployment.controller.changes() == switchover)
        #expect(try await deployment.reopened().changes() == switchover)
    }

    @Test("every copy of a store keeps the old changes of the acting primary") func copies() async throws {
        let (deployment, switchover) = try await switchedLongAgo()
        await deployment.controller.close()
        let copy = deployment.directory.appending("copy")
        _ = try StoreCompact.copy(from: deployment.path, to: copy)
        let history = try StoreReader.open(copy).withSnapshot { (view) throws(HoldfastError) in try view.longHistory() }
        #expect(Array(history.map(\.event).prefix(switchover.count)) == switchover)
        #expect(history.count == switchover.count + 16)
    }

    @Test("the history forgets the oldest changes of a kind, and none of another kind") func bounds() throws {
        var kept = RetainedChanges()
        let first = FailoverEvent(kind: .demoted(epoch: 2), at: Timestamp(milliseconds: 1), region: "us")
        var isKept = [kept.add(first, number: 1)]
        for number in 2...1000 as ClosedRange<UInt64> {
            let kind: FailoverEvent.Kind = number.isMultiple(of: 2) ? .suspect : .healthy
            let event = FailoverEvent(kind: kind, at: Timestamp(milliseconds: 2), region: "eu")
            isKept.append(kept.add(event, number: number))
        }
        #expect(!isKept.contains(false))
        let replayed = FailoverEvent(kind: .replayed(entries: 1), at: Timestamp(milliseconds: 3), region: "eu")
        let isReplayKept = kept.add(replayed, number: 1001)
        #expect(!isReplayKept)
        #expect(kept.changes.map(\.number) == [1] + Array(745...1000))
        #expect(try RetainedChanges(decoding: kept.encoded().span) == kept)
    }
}
