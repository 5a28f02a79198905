internal import HoldfastPlatform
internal import ReplayStore

/// A report that the log has accepted from this replica: the file `REPORTED` in its directory.
///
/// An older report in the log proves that the log was restored, even if it has since been trimmed beyond the commands
/// that it has lost. An outdated or missing file only proves less, so it is never synced.
struct LastReport: Sendable, Hashable {
    private static let name = "REPORTED"

    let syncedIndex: UInt64
    private let time: Int64
    fileprivate let member: String

    init(_ report: MemberReport) {
        syncedIndex = report.syncedIndex
        time = report.at
        member = report.member
    }

    init?(in directory: ReplicaDirectory) {
        let words = (try? directory.text(of: Self.name, atMost: 128))?.split(whereSeparator: \.isWhitespace) ?? []
        guard words.count == 3, let index = UInt64(words[0]), let time = Int64(words[1]) else { return nil }
        syncedIndex = index
        self.time = time
        member = String(words[2])
    }

    func store(in directory: ReplicaDirectory) throws(HoldfastError) {
        try directory.write("\(syncedIndex) \(time) \(member)\n", to: Self.name, durably: false)
    }

    /// Whether `report` is from before commands that this one covers.
    ///
    /// A later report can have a lower index too, if the member has run with another directory meanwhile.
    func isAhead(of report: MemberReport) -> Bool { report.syncedIndex < syncedIndex && report.at < time }
}

extension LogFollower {
    /// This member's last report; nil too if the directory is a copy of another member's.
    var lastReport: LastReport? { state.lastReport.withLock { $0?.member == options.name ? $0 : nil } }

    /// Writes the last accepted report to the directory if its index has changed; after a failure, the next call does.
    func storeLastReport() {
        guard let last = lastReport else { return }
        state.storedReportIndex.withLock { stored in
            guard last.syncedIndex != stored, (try? last.store(in: stateMachine.directory)) != nil else { return }
            stored = last.syncedIndex
        }
    }
}
