import Foundation
import TestSupport
import Testing

@Suite("A region that refuses every write", .throttled) struct RefusingRegionTests {
    private func refusing(_ receiver: CommandReceiver) throws -> Tool.Outcome {
        try receiver.run("[ ! -e refuse ] || { echo 'token expired' >&2; exit 1; }; cat >> received", "--once")
    }

    @Test(
        "a region that refuses several writes in a row is paused, also across processes, and loses none",
        arguments: ["park", "parkKey"]
    )
    func paused(policy: String) throws {
        let receiver = try CommandReceiver(1...300)
        let store = receiver.store
        try store.run("region replay", "eu", "--attempts-max", "3", "--exhausted", policy)
        try receiver.make("refuse")
        let outcome = try refusing(receiver)
        #expect(outcome.status == 1)
        for words in [
            "refused 4 different writes in a row", "holdfast dlq retry", "holdfast region resume",
        ] {
            #expect(outcome.errorOutput.contains(words), "\(outcome.errorOutput)")
        }
        let queue = try store.statistics("eu")
        #expect((queue["entries"] as? Int, queue["dead"] as? Int) == (296, 4))
        #expect(try refusing(receiver).status == 1)
        #expect(try store.statistics("eu")["dead"] as? Int == 4)
        try FileManager.default.removeItem(atPath: receiver.path + "/refuse")
        #expect(try store.run("dlq retry", "--region", "eu", "--all").status == 0)
        #expect(try store.run("region resume", "eu").status == 0)
        #expect(try refusing(receiver).status == 0)
        #expect(try receiver.sequences() == Array(5...300) + Array(1...4))
    }

    @Test("resuming a paused replay parks the refused writes") func resumed() throws {
        let receiver = try CommandReceiver(1...30)
        let store = receiver.store
        try store.run("region replay", "eu", "--attempts-max", "1", "--exhausted", "park")
        // Nine consecutive writes that no region would accept.
        let script = #"cat > in; if grep -qE '"sequence":1[0-8],' in; then exit 1; fi; cat in >> received"#
        #expect(try receiver.run(script, "--once").status == 1)
        #expect(try store.statistics("eu")["dead"] as? Int == 4)
        #expect(try store.run("region resume", "eu").status == 0)
        #expect(try receiver.run(script, "--once").status == 0)
        #expect(try store.statistics("eu")["dead"] as? Int == 9)
        #expect(try receiver.sequences() == Array(1...9) + Array(19...30))
    }
}
