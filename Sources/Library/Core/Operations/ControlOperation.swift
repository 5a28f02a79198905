internal import HoldfastTextFormats
internal import RegionFailover
internal import ReplayFormat
internal import ReplayStore

/// What a client of the HTTP API may do; each role includes the ones before it.
package enum Role: String, CaseIterable, Comparable, Sendable {
    case read, write, operate

    package static func < (one: Role, other: Role) -> Bool {
        allCases.firstIndex(of: one) ?? 0 < allCases.firstIndex(of: other) ?? 0
    }
}

/// A kind of request that a ``ControlSession`` executes: for the tool, on the control socket, or over HTTP.
///
/// The session checks the arguments, so that a rule holds for every front end. A route of the HTTP API only converts
/// its query into these arguments.
package struct ControlOperation: Sendable {
    /// A field that a request may have; any other is rejected, so that a misspelled precondition is never ignored.
    package struct Argument: Sendable, ExpressibleByStringLiteral {
        package enum Kind: Sendable { case region, count, flag, text }

        package let name: String
        /// The type and the description of the parameter in a query; nil if only a message has this field.
        package let parameter: (kind: Kind, help: String, isRequired: Bool)?

        init(_ name: String, _ kind: Kind, _ help: String, isRequired: Bool = false) {
            (self.name, parameter) = (name, (kind, help, isRequired))
        }

        package init(stringLiteral name: String) { (self.name, parameter) = (name, nil) }

        package static let region = Self("region", .region, "The region.", isRequired: true)
        package static let epoch = Self(
            "epoch",
            .count,
            "A fencing token: the request fails unless this is the current epoch."
        )
        static let reason = Self("reason", .text, "Recorded in the history; at most \(LeadCause.bytesMax) bytes.")
    }

    /// The minimum role for the operation over HTTP; nil if HTTP does not offer it as a message.
    ///
    /// On the control socket, the permissions of the socket file control access instead.
    package let role: Role?
    /// What the operation does; a node serves each operation that has this summary as a route of its own.
    package let summary: String?
    package let arguments: [Argument]
    /// Decodes the request into a command at the store's time; nil if the session has a dedicated handler instead.
    let command: Decoder?

    typealias Decoder = @Sendable (JSONFields, Timestamp) throws -> FailoverCommand

    private init(_ role: Role?, _ arguments: [Argument], summary: String? = nil, _ command: Decoder? = nil) {
        (self.role, self.arguments, self.summary, self.command) = (role, arguments, summary, command)
    }

    private static func fields(_ names: [String]) -> [Argument] { names.map(Argument.init(stringLiteral:)) }

    /// Every kind of request, by its name in the protocol.
    package static let all = [clients, primaries, settings, replays, replicas].reduce(into: [String: Self]()) {
        $0.merge($1) { _, _ in preconditionFailure("two operations have the same name") }
    }

    private static let clients: [String: Self] = [
        "hello": Self(.read, ["version", "store", "operator"]),
        "look": Self(.read, []),
        "health": Self(.read, []),
        "lead": Self(.read, ["after", "waitMs"]),
        "sync": Self(.read, ["region", "point", "sender", "waitMs"]),
        "append": Self(.write, ["regions", "except", "commutes", "epoch", "waitMs", "moved", "requeued", "checked"]),
        "ack": Self(
            .write,
            [
                .region, Argument("through", .count, "The last position to acknowledge.", isRequired: true), "batch",
                Argument(
                    "identity",
                    .text,
                    "ORIGIN/INCARNATION/SEQUENCE of the write that was read there. The request fails if it differs."
                ), .epoch, "heldBack", "rowBytes",
            ],
            summary: "Removes the entries that the region has received."
        ) { request, _ in
            var batch = try request.optional("batch", JSONFields.self).map(SentBatch.init)
            if let pairs: [[UInt64]] = try request.optional("heldBack") {
                guard batch?.report != nil else { throw JSONError("\"heldBack\" needs the \"batch\" of a replay") }
                batch?.heldBack = try pairs.map(ClosedRange.init(pair:))
            }
            return .acknowledge(
                try request.region(),
                through: try request.required("through"),
                batch: batch,
                ifEpoch: try request.optional("epoch")
            )
        },
        "heartbeat": Self(.write, [.region, .epoch], summary: "Reports that a region is alive.") { request, _ in
            .heartbeat(try request.region())
        },
        "responded": Self(.write, ["region"]) { request, _ in .response(try request.region()) },
        "lease": Self(
            .write,
            [
                .region, Argument("process", .count, "A random number that identifies the process."),
                Argument(
                    "drained",
                    .count,
                    "The number of a pending change of primary, to confirm that the process has queued all its writes."
                ), .epoch,
                Argument("waitsForBacklog", .flag, "With false, a new primary gets a lease before its backlog."),
                Argument("epochSeen", .count, "The highest epoch in any earlier response to the process."),
                Argument("cluster", .count, "The hash of the cluster of an outbox plug."),
                Argument("nonce", .count, "The number that an outbox plug changes when it loses its data."),
            ],
            summary: "Requests a lease for a region."
        ),
        "wal-start": Self(.write, []) { _, _ in .wal(.start(nonce: .random(in: 0 ... .max))) },
        "wal-append": Self(.write, ["region", "log", "base", "fence", "raisesFence"]),
    ]

    private static let primaries: [String: Self] = [
        "fail": Self(
            .operate,
            [
                .region, Argument("to", .region, "The region to promote instead of the planned successor."),
                Argument(
                    "force",
                    .flag,
                    "With 'to': promote that region even if it lacks writes, sends no heartbeats or is in no tier."
                ), .epoch,
                Argument(
                    "primaryIsOff",
                    .count,
                    "The number of a pending failover to complete without waiting for the lease to expire. Use it "
                        + "only if the old primary is certainly stopped."
                ), "progress", .reason,
            ],
            summary: "Declares the acting primary failed, and promotes another region."
        ) { request, _ in
            let (region, successor) = (try request.region(), try request.optional("to", RegionID.self))
            let force = try request.flag("force")
            guard successor != nil || !force else { throw JSONError("'force' needs 'to', the region that leads then.") }
            return .failover(of: region, to: successor, force: force, ifEpoch: try request.optional("epoch"))
        },
        "switchover": Self(
            .operate,
            [
                .region, .epoch,
                Argument("withinMs", .count, "How long the region may take to catch up; 5,000 ms by default."),
                "progress", .reason,
            ],
            summary: "Makes a region the primary in a planned switchover, without losing a write."
        ) { request, _ in .switchover(try request.region(), ifEpoch: try request.optional("epoch")) },
        "set-lease": Self(.operate, ["leaseMs", "epoch"]) { request, _ in .setLease(try request.optional("leaseMs")) },
        "readmit": Self(
            .operate,
            [
                .region,
                Argument("maximumPending", .count, "The maximum number of writes that may still be queued for it."),
                Argument("force", .flag, "Readmit the region even if it is missing writes."), .epoch,
            ],
            summary: "Makes a demoted primary a secondary again, so that it can be promoted."
        ) { request, _ in
            .readmit(
                try request.region(),
                maximumPending: try request.optional("maximumPending") ?? 0,
                force: try request.flag("force"),
                ifEpoch: try request.optional("epoch")
            )
        },
        "clear-resync": Self(
            .operate,
            [.region, Argument("force", .flag, "Clears the mark although earlier entries are still queued."), .epoch],
            summary: "Records that a region has received its missing writes by other means."
        ) { request, _ in .clearResync(try request.region(), force: try request.flag("force")) },
        "mark-resync": Self(.operate, ["region"]) { request, _ in .markResync(try request.region()) },
        "wal-reset": Self(.operate, ["log"]) { request, _ in
            .wal(.reset(ifLog: try request.optional("log"), nonce: .random(in: 0 ... .max)))
        },
        "wal-stop": Self(.operate, []) { _, _ in .wal(.stop) },
        "wal-verify": Self(.operate, []) { _, _ in .wal(.verify) },
        "wal-skip": Self(.operate, ["region"]) { request, _ in .wal(.skip(try request.region())) },
    ]

    private static let selection: [Argument] = ["region", "all", "positions", "keyBase64", "epoch"]
    package static let regionOfLimits = Argument(
        "region",
        .region,
        "The region. Omit it for the total limits of all queues, which cover only entries and bytes."
    )

    private static let settings: [String: Self] = [
        "configure": Self(
            .operate,
            fields(DeploymentChange.members) + [.epoch],
            summary: "Creates the deployment, or changes the settings that the body contains."
        ),
        "pause": Self(
            .operate,
            [
                .region, Argument("reason", .text, "Shown with the region's status."), .epoch,
                Argument("forMs", .count, "The duration of the pause, in milliseconds."),
                Argument("untilMs", .count, "The end of the pause, in milliseconds since 1970."),
            ],
            summary: "Pauses the replay to a region; appends continue."
        ) { request, now in
            .pause(try request.region(), reason: try request.optional("reason") ?? "", until: try request.pauseEnd(now))
        },
        "resume": Self(.operate, [.region, "untilMs", .epoch], summary: "Resumes a paused replay.") { request, _ in
            .resume(try request.region(), until: try request.optional("untilMs"))
        },
        "drop-excess": Self(.operate, ["region", "epoch"]) { request, _ in .dropExcess(try request.region()) },
        "change-limits": Self(
            .operate,
            [regionOfLimits, .epoch] + fields(QueueLimits.names),
            summary: "Changes the limits that the body contains; null removes a limit. With dropOldest, the next "
                + "append drops the excess."
        ),
        "change-replay": Self(
            .operate,
            [.region, .epoch] + fields(ReplaySettings.names.filter { $0 != "region" }),
            summary: "Changes the replay settings that the body contains; null removes a limit."
        ),
        "set-limits": Self(.operate, ["region", "epoch"] + fields(QueueLimits.names)) { request, _ in
            .setLimits(try request.region(), try QueueLimits(request))
        },
        "set-total-limits": Self(.operate, ["epoch"] + fields(TotalLimits.names)) { request, _ in
            .setTotalLimits(try TotalLimits(request))
        },
        "set-replay": Self(.operate, ["epoch"] + fields(ReplaySettings.names)) { request, _ in
            .setReplaySettings(try request.region(), try ReplaySettings(request))
        },
        "retry-dead": Self(.operate, selection + ["force", "dropReplaced", "checked"]) { request, _ in
            let (region, selection) = (try request.region(), try DeadLetterSelection(request))
            guard let fields: JSONFields = try request.optional("checked") else {
                return .retryDead(region, selection, below: .max)
            }
            let check = try OrderCheck(fields)
            guard check.region == region else { throw JSONError("\"checked\" names another region") }
            return .retryChecked(selection, check)
        },
        "drop-dead": Self(.operate, selection) { request, _ in
            .dropDead(try request.region(), try DeadLetterSelection(request), below: .max)
        },
        "remove": Self(.operate, fields(RemovalStep.names) + ["epoch"]),
        "accept-clock": Self(.operate, []),
    ]

    /// The requests with which an application runs its own replicas; a node has routes and subcommands instead.
    private static let replicas: [String: Self] = [
        "create": Self(nil, fields(DeploymentChange.creationMembers)),
        "member": Self(nil, []),
        "metrics": Self(nil, []),
        "forget": Self(nil, ["member"]),
        "raise-version": Self(nil, ["members"]),
    ]

    private static let replays: [String: Self] = [
        "batch": Self(nil, ["region", "from", "entries", "bytes", "waitMs", "interrupt", "continues"]),
        "missing": Self(nil, ["region", "resyncs"]) { request, _ in
            .recordMissingWrite(try request.region(), resyncs: try request.required("resyncs"))
        },
        "epoch-seen": Self(nil, ["epochSeen"]) { request, _ in
            .recordEpochSeen(try request.required("epochSeen"))
        },
        "send-failed": Self(nil, ["region", "position", "atMs", "text"]) { request, _ in
            let failure = DeliveryRecord.Failure(
                position: try request.required("position"),
                at: try request.required("atMs"),
                text: try request.required("text")
            )
            return .recordFailure(try request.region(), failure)
        },
        "take": Self(nil, ["region", "queue", "through"]) { request, _ in
            .take(try request.region(), through: try request.queuePlace("through"))
        },
        "overtake": Self(nil, ["region", "queue", "head", "through"]) { request, _ in
            .recordOvertaking(
                try request.region(),
                through: try request.required("through"),
                ifHead: try request.queuePlace("head")
            )
        },
        "set-attempts": Self(nil, ["region", "queue", "position", "attempts"]) { request, _ in
            .setAttempts(try request.region(), at: try request.queuePlace("position"), try request.required("attempts"))
        },
        "park": Self(nil, ["region", "queue", "first", "through", "byKey", "attempts", "reason", "rowBytes"]) {
            request,
            _ in .park(try request.region(), try ParkedEntries(request))
        },
    ]
}

extension JSONFields {
    func region() throws(JSONError) -> RegionID { try required("region") }

    func flag(_ name: String) throws(JSONError) -> Bool { try optional(name) ?? false }

    fileprivate func queuePlace(_ name: String) throws(JSONError) -> FailoverCommand.QueuePlace {
        FailoverCommand.QueuePlace(queue: try required("queue"), position: try required(name))
    }

    fileprivate func pauseEnd(_ now: Timestamp) throws(JSONError) -> Timestamp? {
        let (length, until): (UInt64?, Timestamp?) = (try optional("forMs"), try optional("untilMs"))
        guard length == nil || until == nil else { throw JSONError("Give only one of 'forMs' and 'untilMs'.") }
        let end = length.map { now.advanced(by: Int64(clamping: $0)) } ?? until
        guard let end, end <= now else { return end }
        throw JSONError(
            "The pause would end in the past: at \(end.milliseconds), while the store's time is \(now.milliseconds)."
        )
    }
}

extension FailoverCommand {
    /// Decodes the command of a request at the store's time `now`.
    init(_ request: ControlMessage, now: Timestamp) throws {
        guard let decode = ControlOperation.all[request.kind]?.command else {
            throw JSONError("'\(request.kind)' is not a command")
        }
        self = try decode(request.members, now)
    }
}

extension ControlMessage {
    /// Encodes a command as a request; nil for commands that only the process that owns the store can issue.
    package init?(_ command: FailoverCommand) {
        switch command {
        case .heartbeat(let region): self.init("heartbeat", ["region": region])
        case .response(let region): self.init("responded", ["region": region])
        case .demoteAndPromote(let region, let epoch): self.init("fail", ["region": region, "epoch": epoch])
        case .replacePrimary(let region, let successor, let force, let epoch):
            self.init("fail", ["region": region, "to": successor, "force": force, "epoch": epoch])
        case .switchover(let region, let epoch): self.init("switchover", ["region": region, "epoch": epoch])
        case .readmit(let region, let most, let force, let epoch):
            self.init("readmit", ["region": region, "maximumPending": most, "force": force, "epoch": epoch])
        case .pause(let region, let reason, let until):
            self.init("pause", ["region": region, "reason": reason, "untilMs": until])
        case .resume(let region, let until): self.init("resume", ["region": region, "untilMs": until])
        case .clearResync(let region, let force):
            self.init("clear-resync", ["region": region, "force": force ? true : nil])
        case .recordEpochSeen(let epoch): self.init("epoch-seen", ["epochSeen": epoch])
        case .markResync(let region): self.init("mark-resync", ["region": region])
        case .recordMissingWrite(let region, let resyncs): self.init("missing", ["region": region, "resyncs": resyncs])
        case .recordFailure(let region, let failure):
            self.init(
                "send-failed",
                ["region": region, "position": failure.position, "atMs": failure.at, "text": failure.text]
            )
        case .acknowledge(let region, let through, let batch, let epoch):
            // A service that does not know `heldBack` must refuse the request, so that field is not a part of `batch`.
            let heldBack = batch?.heldBack.map(\.pair) ?? []
            let members: JSONFields = [
                "region": region, "through": through, "batch": batch?.jsonFields, "epoch": epoch,
                "heldBack": heldBack.isEmpty ? nil : heldBack,
            ]
            self.init("ack", members)
        case .take(let region, let place):
            self.init("take", ["region": region, "queue": place.queue, "through": place.position])
        case .recordOvertaking(let region, let through, let head):
            self.init("overtake", ["region": region, "queue": head.queue, "head": head.position, "through": through])
        case .dropExcess(let region): self.init("drop-excess", ["region": region])
        case .setLimits(let region, let limits):
            self.init("set-limits", ["region": region] + limits.members)
        case .setTotalLimits(let limits): self.init("set-total-limits", limits.members)
        case .setReplaySettings(let region, let settings): self.init("set-replay", settings.members(region))
        case .setAttempts(let region, let place, let attempts):
            self.init(
                "set-attempts",
                ["region": region, "queue": place.queue, "position": place.position, "attempts": attempts]
            )
        case .park(let region, let entries):
            let members: JSONFields = [
                "region": region, "queue": entries.queue, "first": entries.positions.lowerBound,
                "through": entries.positions.upperBound, "byKey": entries.cause == .key, "attempts": entries.attempts,
                "reason": entries.reason,
            ]
            self.init("park", members)
        case .retryDead(let region, let selection, _): self.init("retry-dead", selection.jsonFields(region))
        case .retryChecked(let selection, let check):
            self.init("retry-dead", selection.jsonFields(check.region) + ["force": true, "checked": check.jsonFields])
        case .dropDead(let region, let selection, _): self.init("drop-dead", selection.jsonFields(region))
        case .remove(let step): self.init("remove", step.jsonFields)
        case .setLease(let milliseconds): self.init("set-lease", ["leaseMs": milliseconds])
        case .wal(.reset(let log, _)): self.init("wal-reset", ["log": log])
        case .wal(.skip(let region)): self.init("wal-skip", ["region": region])
        case .wal(.stop): self.init("wal-stop")
        case .wal(.verify): self.init("wal-verify")
        case .configure, .closing, .observe, .append, .appendFromOutbox, .appendRequeued, .drain, .raiseVersion, .wal,
            .withContext, .recordKeeper, .recordOutbox, .identifyOutbox:
            return nil
        }
    }
}
