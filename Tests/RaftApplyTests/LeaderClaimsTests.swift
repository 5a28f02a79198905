import TestSupport
import Testing

@testable import RaftApply

@Suite("The claims to the leadership of a plug", .throttled) struct LeaderClaimsTests {
    /// The view of a member whose first claim was that of `process` at `index`.
    private static func view(accepting process: UInt64, at index: UInt64) -> LeaderClaims {
        var claims = LeaderClaims(at: 0)
        claims.add(of: process, at: index, after: 0, term: nil, now: 0)
        return claims
    }

    @Test("two leaders that renew in turn agree on one of them", arguments: [[0, 1], [1, 0]])
    func twoLeaders(order: [Int]) {
        var views = [Self.view(accepting: 1, at: 10), Self.view(accepting: 2, at: 11)]
        // Both renewals are proposed before either is committed.
        for (index, renewal) in zip(UInt64(12)..., order.map { views[$0] }) {
            for member in views.indices {
                views[member].add(of: renewal.process, at: index, after: renewal.index, term: renewal.term, now: 0)
            }
        }
        #expect(views.map(\.process) == [2, 2])
    }

    @Test("a late renewal does not depose the next leader") func lateRenewal() {
        var claims = Self.view(accepting: 1, at: 10)
        claims.add(of: 2, at: 20, after: 10, term: nil, now: 0)
        claims.add(of: 1, at: 21, after: 10, term: 10, now: 0)
        #expect(claims.process == 2)
    }

    @Test("after a snapshot, a member rejects its own outdated claim, and follows the leader") func snapshot() {
        var claims = Self.view(accepting: 1, at: 10)
        claims.recordOtherLeader(at: 50, now: 0)
        claims.add(of: 1, at: 51, after: 10, term: nil, now: 0)
        #expect(claims.process == LeaderClaims.otherProcess)
        claims.add(of: 2, at: 52, after: 49, term: 20, now: 0)
        claims.add(of: 2, at: 53, after: 52, term: 20, now: 0)
        #expect(claims.process == 2)
    }
}
