import Foundation
import RegionFailover

/// A use of one of the tool's subcommands, and what it must do to a store in any state.
struct SubcommandUse: Sendable {
    enum Kind: Sendable {
        /// Prints the same as for an equal closed store, and changes nothing.
        case reads
        /// Creates a store at NEW, and leaves the other one as it is.
        case copies
        /// Changes the store.
        case changes
    }

    /// The command line, or two with a pipe between them.
    ///
    /// STORE is the path of the store, EQUAL that of an equal closed store, and NEW that of no store.
    let command: String
    let kind: Kind
    /// Whether the subcommand is refused while a process has the store open.
    var needsClosed = false
    /// Whether the subcommand fails if the store's disk has no room.
    var needsRoom = false
    var input: String?
    /// Does to the facts of a store what the subcommand must do to the store.
    var effect: Effect = { _ in }

    typealias Effect = @Sendable (inout StoreFacts) throws(Refusal) -> Void

    /// The subcommand must change nothing, and end with this exit code.
    struct Refusal: Error { let status: Int32 }

    /// The words of each command of the pipeline, with `paths` filled in, and the positions of a `restored` store.
    func commands(_ paths: [String: String], shiftedFor restored: String?) throws -> [[String]] {
        let gap = try restored.map { try StoreFacts.positionGap(of: "eu", in: $0) } ?? 0
        return command.replacing(/(--position|--through) ([0-9]+)/) { "\($0.1) \(gap + (UInt64($0.2) ?? 0))" }
            .components(separatedBy: " | ").map { $0.split(separator: " ").map { paths[String($0)] ?? String($0) } }
    }

    /// The output without members that depend on the time, on the path, on the process that has or had the store open,
    /// or on whether it has merged small blocks yet.
    static func lasting(_ output: String) -> String {
        let names =
            /uuid|oldestMs|fileBytes|openedBy|message|action|next|store|storedBytes|compressionRatio|blocks|warning/
        let output = output.replacing(/"closedCleanly":[a-z]+|\{"check":"lock","verdict":"(ok|warn)".*/, with: "")
        return output.replacing(/"([A-Za-z]+)":("[^"]*"|[^,}]*)/) { member in
            member.output.1.wholeMatch(of: names) == nil ? member.output.0 : ""
        }
    }

    static let all = reading + copying + changing + refusing

    private static let reading =
        [
            "info STORE", "queues STORE", "records STORE --values utf8", "get STORE --region eu --position 12",
            "lost STORE", "dump STORE --entries-only", "history STORE", "snapshot STORE", "check STORE",
            "dlq list STORE", "dlq show STORE --region eu --position 7", "dlq export STORE",
            "region status STORE", "region plan STORE", "region limits STORE", "region replay STORE eu", "version",
            "region lease STORE", "region follow STORE --limit 1", "diff STORE EQUAL", "stats STORE --kind delete",

        ].map { SubcommandUse(command: $0, kind: .reads) }
        + [
            "digest STORE", "check STORE --level deep", "dump STORE --entries-only --consistent",
            "upgrade STORE",
        ].map { SubcommandUse(command: $0 + noWait, kind: .reads, needsClosed: true) }
        + [
            SubcommandUse(command: "doctor STORE", kind: .reads, needsRoom: true),
            SubcommandUse(
                command: "simulate",
                kind: .reads,
                input: #"{"do":"configure","local":"us","regions":["us"]}"#
            ),
        ]

    /// Without this option, a subcommand waits for the process that has the store open.
    private static let noWait = " --wait 0s"

    private static let copying = [
        SubcommandUse(command: "backup STORE --to NEW", kind: .copies),
        SubcommandUse(command: "compact STORE --to NEW", kind: .copies),
        SubcommandUse(command: "dump STORE | load NEW", kind: .copies),
        SubcommandUse(command: "restore STORE --to NEW --yes", kind: .copies) { $0.loseLaterWrites() },
        SubcommandUse(command: "recover STORE --to NEW" + noWait, kind: .copies, needsClosed: true),
    ]

    /// Subcommands that need a directory without a store.
    private static let refusing = [
        SubcommandUse(
            command: "load STORE",
            kind: .copies,
            input: #"{"dump":"holdfast","version":1,"regions":[]}"#,
            effect: isTaken
        ),
        SubcommandUse(command: "crashtest STORE --rounds 1", kind: .copies, effect: isTaken),
        SubcommandUse(command: "init STORE --local us --regions us", kind: .copies, needsClosed: true, effect: isTaken),
    ]
    private static let isTaken: Effect = { _ throws(Refusal) in throw Refusal(status: 73) }
}

// MARK: Subcommands that change the store

extension SubcommandUse {
    private static func changes(
        _ command: String,
        needsClosed: Bool = false,
        needsRoom: Bool = false,
        input: String? = nil,
        _ effect: @escaping Effect
    ) -> Self {
        Self(
            command: command + noWait,
            kind: .changes,
            needsClosed: needsClosed,
            needsRoom: needsRoom,
            input: input,
            effect: effect
        )
    }

    private static let changing = entries + letters + roles + settings + replication

    /// None of the states has a write-ahead log; `ReplicationTests` covers the stores that do.
    private static let replication =
        ["replication status STORE", "replication check-source STORE eu"].map {
            SubcommandUse(command: $0, kind: .copies, effect: lacksWAL)
        }
        + ["skip STORE eu --yes", "reset STORE", "stop STORE", "verify STORE"].map {
            changes("replication \($0)", lacksWAL)
        }
    private static let lacksWAL: Effect = { _ throws(Refusal) in throw Refusal(status: 1) }

    private static let entries = [
        changes("append STORE --region eu", needsRoom: true, input: #"{"key":"new","value":"write"}"#) { facts in
            facts["eu entry \(facts["eu entry 22"] == nil ? 1 : 23)"] = "new=write"
        },
        changes("ack STORE --region eu --through 12") { facts throws(Refusal) in
            guard facts["eu entry 12"] != nil else { throw Refusal(status: 1) }
            facts.removeEntries(11...12, of: "eu")
        },
        changes("drain STORE --region ap --limit 2") { $0.removeEntries(4...5, of: "ap") },
        changes("drop STORE --region eu --key k14 --yes", needsRoom: true) { facts throws(Refusal) in
            guard facts["eu entry 14"] != nil else { throw Refusal(status: 66) }
            facts["eu entry 14"] = nil
            facts["eu lost 14...14"] = "deleted"
        },
        changes("park STORE --region eu --position 14 --yes", needsRoom: true) { facts throws(Refusal) in
            guard let entry = facts["eu entry 14"] else { throw Refusal(status: 66) }
            facts["eu entry 14"] = nil
            facts["eu dead 14"] = entry
            facts["eu lost 14...14"] = "parked"
        },
        changes("move STORE --region ap --to-region sa --force --yes", needsRoom: true) { facts in
            for position in 4...21 { facts["sa entry \(position - 3)"] = facts["ap entry \(position)"] }
            facts.removeEntries(4...21, of: "ap")
            if let mark = facts["ap needs a resync"] { facts["sa needs a resync"] = mark }
        },
        changes("replay STORE --region ap --once --exec cat") { $0.removeEntries(4...21, of: "ap") },
        changes("compact STORE --in-place --yes", needsClosed: true) { _ in },
        changes("upgrade STORE --yes", needsClosed: true) { _ in },
        changes("clock accept STORE") { _ in },
    ]

    private static let letters = [
        changes("dlq retry STORE --region eu --position 7 --force", needsRoom: true) { facts throws(Refusal) in
            guard let letter = facts["eu dead 7"] else { throw Refusal(status: 66) }
            facts["eu dead 7"] = nil
            facts["eu entry 23"] = letter
        },
        changes("dlq drop STORE --region eu --position 7 --yes") { facts throws(Refusal) in
            guard facts["eu dead 7"] != nil else { throw Refusal(status: 66) }
            facts["eu dead 7"] = nil
            facts["eu lost 7...7"] = "discarded"
        },
    ]

    private static let roles = [
        changes("region fail STORE eu") { facts throws(Refusal) in
            guard facts["eu role"] == "promotedSecondary, healthy" else { throw Refusal(status: 1) }
            guard facts["sa needs a resync"] == nil else { throw Refusal(status: 1) }
            facts["eu role"] = "demotedPrimary, failed"
            // ap comes first in the configuration, but it needs a resync.
            facts["sa role"] = "promotedSecondary, healthy"
            facts["epoch"] = "3"
        },
        changes("region switchover STORE sa") { facts throws(Refusal) in
            guard facts["sa needs a resync"] == nil else { throw Refusal(status: 1) }
            let isNew = facts["epoch"] == "1"
            facts["\(isNew ? "us" : "eu") role"] = "secondary, healthy"
            facts["sa role"] = "promotedSecondary, healthy"
            facts["epoch"] = isNew ? "2" : "3"
        },
        changes("region heartbeat STORE us") { _ in }, changes("region lease STORE 1s") { _ in },
        changes("region readmit STORE us") { facts throws(Refusal) in
            guard facts["us role"] == "demotedPrimary, recovering", facts["us needs a resync"] == nil else {
                throw Refusal(status: 1)
            }
            facts["us role"] = "secondary, healthy"
        },
    ]

    private static let settings = [
        changes("region add STORE af") { facts in
            facts["af role"] = "secondary, healthy"
            if facts["epoch"] != "1" { facts["af needs a resync"] = "yes" }
        },
        changes("region mark-resync STORE sa") { $0["sa needs a resync"] = "yes" },
        changes("region remove STORE sa") { facts in
            for fact in ["role", "paused", "needs a resync"] { facts["sa \(fact)"] = nil }
        },
        changes("region failover STORE --automatic on") { _ in },
        changes("region pause STORE eu --reason upgrade") { $0["eu paused"] = "upgrade" },
        changes("region resume STORE sa") { $0["sa paused"] = nil },
        changes("region clear-resync STORE ap") { facts throws(Refusal) in
            // The entries of a restored queue are older than the writes that it lacks.
            guard facts["epoch"] != "3" else { throw Refusal(status: 1) }
            facts["ap needs a resync"] = nil
        },
        changes("region limits STORE eu --entries 50") { $0["eu limits"] = "50 entries, reject" },
        changes("region replay STORE eu --rate 50") { $0["eu rate"] = "50" },
    ]
}
