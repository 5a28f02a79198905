private import HoldfastPlatform
import RaftApply
import ReplayStore

extension ReplicatedLogConformance {
    // MARK: Members and snapshots

    var members: [ConformanceCase] {
        [
            logCase(.trimming, "all members see the last report of each member", logs: 2) { logs in
                try await logs[0].report(MemberReport(member: "a", syncedIndex: 5))
                var second = MemberReport(member: "a", syncedIndex: 9, digestIndex: 8, digest: "ab", at: 7)
                // Without the version, the leader would never complete an upgrade.
                second.version = 12
                try await logs[0].report(second)
                let other = MemberReport(member: "b", syncedIndex: 3, missingSnapshot: 2)
                try await logs[1].report(other)
                let seen = try await logs[1].members().sorted { $0.member < $1.member }
                try require(seen, is: [second, other], "the members")
            },
            logCase(.trimming, "a forgotten member disappears from the list, and can report again") { logs in
                try await logs[0].report(MemberReport(member: "a", syncedIndex: 5))
                try await logs[0].forget(member: "a")
                try require(try await logs[0].members(), is: [], "the members")
                try await logs[0].forget(member: "a")
                try await logs[0].report(MemberReport(member: "a", syncedIndex: 6))
                try require(try await logs[0].members().map(\.syncedIndex), is: [6], "the members")
            },
            logCase(.snapshots, "the newest snapshot is the one that was published last, in the log's order", logs: 2) {
                logs in
                try require(try await logs[0].newestSnapshot(), is: nil, "a snapshot although none was published")
                func manifest(_ index: UInt64) -> SnapshotManifest {
                    SnapshotManifest(
                        cluster: "00",
                        index: index,
                        term: 0,
                        digest: "d\(index)",
                        bytes: 1,
                        checksum: "c",
                        member: "a",
                        location: "here/\(index)"
                    )
                }
                for index in [4, 9, 7] as [UInt64] { try await logs[0].publish(manifest(index)) }
                try require(try await logs[1].newestSnapshot(), is: manifest(9), "the snapshot")
            },
            logCase(.entries, "reports and snapshots do not appear as entries") { logs in
                let first = try await propose(1...1, to: logs[0]).last ?? 0
                try await logs[0].report(MemberReport(member: "a", syncedIndex: 5))
                let last = try await logs[0].propose(Self.bytes("next"), as: Self.id(2))
                try require(try await entries(logs[0], through: last).map(\.index), is: [first, last], "the indices")
            },
            logCase(.reads, "calls to a closed log fail") { logs in
                await logs[0].close()
                await logs[0].close()
                let proposing = try await code { _ = try await logs[0].propose([1], as: Self.id(1)) }
                try require(proposing, is: .logUnavailable, "the error")
                let reading = try await code { _ = try await logs[0].barrier() }
                try require(reading, is: .logUnavailable, "the error")
            },
        ]
    }

    // MARK: Leadership

    var leading: [ConformanceCase] {
        [
            logCase(.leadership, "there is one leader at a time, and another member takes over after it", logs: 3) {
                logs in
                let active = Counter()
                try await withThrowingTaskGroup(of: Void.self) { group in
                    for (number, log) in logs.enumerated() {
                        group.addTask {
                            try await log.lead(as: "member-\(number)") { leadership in
                                let others = await active.enter()
                                try require(others, is: 0, "other leaders")
                                try require(leadership.member, is: "member-\(number)", "the leader")
                                _ = try await log.members()
                                await active.leave()
                            }
                        }
                    }
                    try await group.waitForAll()
                }
                try require(await active.entered, is: 3, "leaderships")
            },
            logCase(.leadership, "a proposal under a leadership is accepted only while the leadership is held", logs: 2)
            {
                logs in
                let log = logs[0]
                let kept = Lock<Leadership?>(nil)
                try await log.lead(as: "a") { leadership in
                    _ = try await log.propose(Self.bytes("held"), as: Self.id(1), while: leadership)
                    kept.withLock { $0 = leadership }
                }
                guard let old = kept.withLock({ $0 }) else { throw ConformanceFailure("no member was elected") }
                let code = try await code {
                    _ = try await log.propose(Self.bytes("old"), as: Self.id(2), while: old)
                }
                try require(code, is: .notLeader, "the error")
                let last = try await log.propose(Self.bytes("client"), as: Self.id(3))
                let commands = try await entries(logs[1], through: last).map(\.command)
                try require(commands, is: [Self.bytes("held"), Self.bytes("client")], "the commands")
            },
            logCase(.leadership, "an old leadership is not valid in a new one of the same member") { logs in
                let log = logs[0]
                let kept = Lock<Leadership?>(nil)
                try await log.lead(as: "a") { leadership in kept.withLock { $0 = leadership } }
                guard let old = kept.withLock({ $0 }) else { throw ConformanceFailure("no member was elected") }
                try await log.lead(as: "a") { leadership in
                    try require(leadership != old, "the leadership is the same")
                    let code = try await code { _ = try await log.propose([1], as: Self.id(1), while: old) }
                    try require(code, is: .notLeader, "the error")
                    _ = try await log.propose([2], as: Self.id(2), while: leadership)
                }
            },
        ]
    }
}

private actor Counter {
    private var count = 0
    private(set) var entered = 0

    /// Records that a member has become leader, and returns the number of other current leaders.
    func enter() -> Int {
        defer {
            count += 1
            entered += 1
        }
        return count
    }

    func leave() { count -= 1 }
}
