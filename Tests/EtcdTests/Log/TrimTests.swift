#if Etcd
@testable import EtcdLog
import HoldfastEtcdProtocol
import HoldfastTesting
import RaftApply
import ReplayStore
import TestSupport
import Testing

@Suite("A trimmed log", .timeout(minutes: 10), .withServers, .integration(needs: "etcd"))
struct TrimTests {
    private func propose(_ count: Int, _ log: EtcdLog, session: UInt64 = 1, size: Int = 64) async throws -> [UInt64] {
        var indices: [UInt64] = []
        for sequence in 1...count {
            let id = ProposalID(session, UInt64(sequence))
            indices.append(try await log.propose(command(id, size: size), as: id))
        }
        return indices
    }

    @Test("a reader of trimmed entries learns up to where they are gone, and other readers get the rest")
    func compacted() async throws {
        let cluster = try await EtcdCluster()
        let log = try cluster.log()
        let indices = try await propose(300, log)
        try await log.trim(through: indices[199])
        #expect(try await log.delivery(after: 0) == .compacted(through: indices[199]))
        #expect(try await log.delivery(after: indices[100]) == .compacted(through: indices[199]))
        #expect(try await log.all(after: indices[199]).map(\.index) == Array(indices[200...]))
        #expect(try await log.barrier() == indices[299])
        // Trim to the same index, to a lower one, and beyond the end.
        try await log.trim(through: indices[199])
        try await log.trim(through: indices[5])
        #expect(try await log.delivery(after: indices[198]) == .compacted(through: indices[199]))
        try await log.trim(through: .max)
        #expect(try await log.delivery(after: indices[298]) == .compacted(through: indices[299]))
        let next = try await log.propose([9], as: ProposalID(2, 1))
        #expect(try await log.all(after: indices[299]) == [LogEntry(index: next, command: [9])])
        await log.close()
    }

    @Test("the pages of a listing have every entry once, whatever the gaps, the sessions and the parts")
    func pages() async throws {
        let cluster = try await EtcdCluster()
        let log = try cluster.log()
        var ids = (1...9).map { ProposalID(1, $0) } + [ProposalID(1, 50), ProposalID(1, .max), ProposalID(2, 0)]
        ids += (0..<9).map { ProposalID(session: ProposalID(3, 1).session, sequence: 1, part: $0) }
        ids += stride(from: 3, to: 30, by: 3).map { ProposalID(4, $0) }
        var indices: [UInt64] = []
        for id in ids { indices.append(try await log.propose([1], as: id)) }
        for limit in 1...10 as ClosedRange<UInt64> {
            var listed: [UInt64] = []
            try await log.forEachPageOfEntryKeys(limit: limit) { page, _ in
                listed += page.map { UInt64($0.modRevision) }
            }
            #expect(listed == indices)
        }
        // Without such a bound, etcd would walk the rest of the log for each page.
        let horizon = try #require(log.keys.entry(3, after: log.keys.entry(ids[0])))
        #expect(ids.count { log.keys.entry($0).bytes.lexicographicallyPrecedes(horizon.bytes) } == 3)
        await log.close()
    }

    @Test("a proposal that is repeated after a trim gets a new index")
    func retryAfterTrim() async throws {
        let cluster = try await EtcdCluster()
        let log = try cluster.log()
        let indices = try await propose(3, log)
        try await log.trim(through: indices[1])
        let again = try await log.propose(command(ProposalID(1, 1)), as: ProposalID(1, 1))
        #expect(again > indices[2])
        #expect(try await log.propose(command(ProposalID(1, 3)), as: ProposalID(1, 3)) == indices[2])
        #expect(try await log.all(after: indices[1]).map(\.index) == [indices[2], again])
        // The repeated proposal stays when the entries before it are trimmed.
        try await log.trim(through: indices[2])
        #expect(try await log.all(after: indices[2]).map(\.index) == [again])
        await log.close()
    }

    @Test("a trim keeps newer entries whose keys are between those of trimmed ones")
    func sessionsInterleaved() async throws {
        let cluster = try await EtcdCluster()
        let log = try cluster.log()
        var indices: [UInt64] = []
        // The keys are in the order 1, 2, ..., but the even ones have the lower indices.
        for sequence in Array(stride(from: 2, through: 40, by: 2)) + Array(stride(from: 1, through: 39, by: 2)) {
            let id = ProposalID(1, UInt64(sequence))
            indices.append(try await log.propose(command(id), as: id))
        }
        try await log.trim(through: indices[19])
        // After a compaction the log must be read from the keys.
        try await cluster.control(["compact", "\(log.barrier())"])
        #expect(try await log.all(after: indices[19]).map(\.index) == Array(indices[20...]))
        await log.close()
    }

    @Test("a log that was never trimmed keeps every entry and continues, even if etcd itself was compacted")
    func compactedByOthers() async throws {
        let cluster = try await EtcdCluster()
        let log = try cluster.log()
        let indices = try await propose(300, log)
        try await cluster.control(["compact", "\(indices[250])"])
        #expect(try await log.all().map(\.index) == indices)
        #expect(try await log.all(after: indices[100]).map(\.index) == Array(indices[101...]))
        // An active reader gets the entries before and after a compaction.
        var reading = Reading(log, after: indices[299])
        let first = try await log.propose([1], as: ProposalID(2, 1))
        #expect(try await reading.next() == .entries([LogEntry(index: first, command: [1])]))
        try await cluster.control(["compact", "\(first)"])
        let second = try await log.propose([2], as: ProposalID(2, 2))
        #expect(try await reading.next() == .entries([LogEntry(index: second, command: [2])]))
        await log.close()
    }

    @Test("a trimmed log of several times the quota never raises etcd's space alarm")
    func beyondTheQuota() async throws {
        var options = EtcdCluster.Options()
        options.quotaBytes = 24 << 20
        let cluster = try await EtcdCluster(options)
        let log = try cluster.log()
        var last: UInt64 = 0
        for round in 1...Rounds.count(16, thorough: 40) {
            let indices = try await propose(48, log, session: UInt64(round), size: 64 << 10)
            // Trim one round late, like a member that has yet to sync.
            if last > 0 { try await log.trim(through: last) }
            last = indices[47]
        }
        #expect(try await !cluster.control(["alarm", "list"]).contains("NOSPACE"))
        try await log.trim(through: last)
        try await log.defragment()
        #expect(try await log.barrier() == last)
        await log.close()
    }

    @Test("without space a log says so, loses no confirmed entry, and continues once there is space again")
    func noSpace() async throws {
        var options = EtcdCluster.Options()
        options.quotaBytes = 16 << 20
        let cluster = try await EtcdCluster(options)
        let log = try cluster.log()
        let early = try await propose(48, log, session: 9, size: 64 << 10)
        try await log.trim(through: early[47])
        var told: [UInt64: [UInt8]] = [:]
        var refused: [[UInt8]] = []
        for sequence in 1...400 where refused.count < 3 {
            let id = ProposalID(1, UInt64(sequence))
            do {
                told[try await log.propose(command(id, size: 64 << 10), as: id)] = command(id, size: 64 << 10)
            } catch {
                #expect(error.code == .logUnavailable)
                #expect(error.message.contains("NOSPACE"))
                #expect(error.message.contains("alarm disarm"))
                refused.append(command(id, size: 64 << 10))
            }
        }
        #expect(refused.count == 3)
        let entries = try await log.all(after: early[47])
        #expect(Dictionary(uniqueKeysWithValues: entries.map { ($0.index, $0.command) }) == told)
        // A report fails too, but reads still work.
        let report = await code { try await log.report(MemberReport(member: "a", syncedIndex: 1)) }
        #expect(report == .logUnavailable)
        #expect(try await log.members().isEmpty)
        // A trim cannot be recorded, so it must not delete entries. Those that were trimmed before can still be
        // released.
        #expect(await code { try await log.trim(through: .max) } == .logUnavailable)
        #expect(try await log.all(after: early[47]) == entries)
        #expect(try await log.delivery(after: 0) == .compacted(through: early[47]))
        try await log.defragment()
        try await cluster.control(["alarm", "disarm"])
        try await log.trim(through: .max)
        try await log.report(MemberReport(member: "a", syncedIndex: 1))
        let index = try await log.propose([1], as: ProposalID(2, 1))
        #expect(try await log.all(after: told.keys.max() ?? 0) == [LogEntry(index: index, command: [1])])
        await log.close()
    }
}
#endif
