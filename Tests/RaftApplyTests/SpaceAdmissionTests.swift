import ReplayStore
import TestSupport
import Testing

@testable import RaftApply

@Suite("Which appends the replicas' disks admit", .throttled) struct SpaceAdmissionTests {
    private static func report(_ member: String, queueBytesMax: UInt64, isWaiting: Bool = false) -> MemberReport {
        var report = MemberReport(member: member, syncedIndex: 0)
        report.space = ReplicaSpace(free: 0, total: 0, liveBytes: 0, queueBytes: 0)
        report.space?.queueBytesMax = queueBytesMax
        report.space?.isWaiting = isWaiting
        return report
    }

    private static func admits(_ admission: SpaceAdmission, _ bytes: UInt64, queued: UInt64 = 0) -> Bool {
        var copy = admission
        return (try? copy.admit(bytes, queueBytes: queued)) != nil
    }

    @Test("dead letters count until the reports include them, and only a replay may use the reserve") func rewrites()
        throws
    {
        var (admission, report) = (SpaceAdmission(), Self.report("a", queueBytesMax: 100))
        report.space?.freeBytes = 600
        admission.reserve(70, until: 5)
        admission.update([report])
        #expect(Self.admits(admission, 30) && !Self.admits(admission, 31))
        report.syncedIndex = 5
        admission.update([report])
        #expect(Self.admits(admission, 100))
        #expect(throws: HoldfastError.self) { try admission.admit(101, queueBytes: 0, for: .rewrite) }
        #expect(throws: HoldfastError.self) { try admission.admit(201, queueBytes: 0, for: .delivery) }
        try admission.admit(200, queueBytes: 0, for: .delivery)
    }

    @Test("appends since the last report and appends in flight count against the fullest disk") func counting() throws {
        var admission = SpaceAdmission()
        admission.update([Self.report("a", queueBytesMax: 900), Self.report("b", queueBytesMax: 100)])
        #expect(Self.admits(admission, 40, queued: 60) && !Self.admits(admission, 41, queued: 60))
        try admission.admit(30, queueBytes: 0)
        #expect(Self.admits(admission, 40) && !Self.admits(admission, 41))
        admission.release(30)
        #expect(Self.admits(admission, 100))
    }

    @Test("a majority goes on without replicas that wait for space", arguments: [1, 2]) func waiting(count: Int) {
        var admission = SpaceAdmission()
        let reports = (0..<3).map {
            Self.report("r\($0)", queueBytesMax: $0 < count ? 0 : 900, isWaiting: $0 < count)
        }
        admission.update(reports)
        #expect(Self.admits(admission, 1) == (count == 1))
    }
}
