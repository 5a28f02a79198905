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
package struct ControlOperation: Sendable {
    /// The minimum role for the operation over HTTP; nil if HTTP does not offer it as a message.
    ///
    /// On the control socket, the permissions of the socket file control access instead.
    package let role: Role?
    /// The JSON fields that a request may have; any other is rejected, so that a misspelled or newer precondition is
    /// never ignored.
    package let members: [String]
    /// Decodes the request into a command; nil if the session has a dedicated handler instead.
    let command: Decoder?

    typealias Decoder = @Sendable (JSONFields) throws(JSONError) -> FailoverCommand

    private init(_ role: Role?, _ members: [String], _ command: Decoder? = nil) {
        (self.role, self.members, self.command) = (role, members, command)
    }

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
        "append": Self(.write, ["regions", "except", "commutes", "epoch", "waitMs", "moved", "requeued"]),
        "ack": Self(.write, ["region", "through", "batch", "identity", "epoch"]) { (request) throws(JSONError) in
            .acknowledge(
                try request.region(),
                through: try request.required("through"),
                batch: try request.optional("batch", JSONFields.self).map(SentBatch.init),
                ifEpoch: try request.optional("epoch")
            )
        },
        "heartbeat": Self(.write, ["region", "epoch"]) { (request) throws(JSONError) in .heartbeat(try request.region())
        },
        "responded": Self(.write, ["region"]) { (request) throws(JSONError) in .response(try request.region()) },
        "lease": Self(.write, ["region", "process", "drained", "waitsForBacklog", "epochSeen", "cluster", "nonce"]),
        "wal-start": Self(.write, []) { _ in .wal(.start(nonce: .random(in: 0 ... .max))) },
        "wal-append": Self(.write, ["region", "log", "base", "fence", "raisesFence"]),
    ]

    private static let primaries: [String: Self] = [
        "fail": Self(.operate, ["region", "to", "force", "epoch", "primaryIsOff", "progress", "reason"]) {
            (request) throws(JSONError) in
            let (region, successor) = (try request.region(), try request.optional("to", RegionID.self))
            let force = try request.optional("force") ?? false
            guard successor != nil || !force else { throw JSONError("\"force\" needs \"to\"") }
            return .failover(of: region, to: successor, force: force, ifEpoch: try request.optional("epoch"))
        },
        "switchover": Self(.operate, ["region", "epoch", "withinMs", "progress", "reason"]) {
            (request) throws(JSONError) in .switchover(try request.region(), ifEpoch: try request.optional("epoch"))
        },
        "set-lease": Self(.operate, ["leaseMs", "epoch"]) { (request) throws(JSONError) in
            .setLease(try request.optional("leaseMs"))
        },
        "readmit": Self(.operate, ["region", "maximumPending", "force", "epoch"]) { (request) throws(JSONError) in
            .readmit(
                try request.region(),
                maximumPending: try request.optional("maximumPending") ?? 0,
                force: try request.optional("force") ?? false,
                ifEpoch: try request.optional("epoch")
            )
        },
        "clear-resync": Self(.operate, ["region", "force", "epoch"]) { (request) throws(JSONError) in
            .clearResync(try request.region(), force: try request.optional("force") ?? false)
        },
        "mark-resync": Self(.operate, ["region"]) { (request) throws(JSONError) in .markResync(try request.region()) },
        "wal-reset": Self(.operate, ["log"]) { (request) throws(JSONError) in
            .wal(.reset(ifLog: try request.optional("log"), nonce: .random(in: 0 ... .max)))
        },
        "wal-stop": Self(.operate, []) { _ in .wal(.stop) },
        "wal-verify": Self(.operate, []) { _ in .wal(.verify) },
        "wal-skip": Self(.operate, ["region"]) { (request) throws(JSONError) in .wal(.skip(try request.region())) },
    ]

    private static let selection = ["region", "all", "positions", "keyBase64", "epoch"]

    private static let settings: [String: Self] = [
        "configure": Self(.operate, DeploymentChange.members + ["epoch"]),
        "pause": Self(.operate, ["region", "reason", "untilMs", "epoch"]) { (request) throws(JSONError) in
            .pause(
                try request.region(),
                reason: try request.optional("reason") ?? "",
                until: try request.optional("untilMs")
            )
        },
        "resume": Self(.operate, ["region", "untilMs", "epoch"]) { (request) throws(JSONError) in
            .resume(try request.region(), until: try request.optional("untilMs"))
        },
        "drop-excess": Self(.operate, ["region", "epoch"]) { (request) throws(JSONError) in
            .dropExcess(try request.region())
        },
        "set-limits": Self(.operate, ["region"] + QueueLimits.names + ["epoch"]) { (request) throws(JSONError) in
            .setLimits(try request.region(), try QueueLimits(request))
        },
        "set-total-limits": Self(.operate, ["entries", "bytes", "epoch"]) { (request) throws(JSONError) in
            .setTotalLimits(
                TotalLimits(entriesMax: try request.optional("entries"), bytesMax: try request.optional("bytes"))
            )
        },
        "set-replay": Self(.operate, ReplaySettings.names + ["epoch"]) { (request) throws(JSONError) in
            .setReplaySettings(try request.region(), try ReplaySettings(request))
        },
        "retry-dead": Self(.operate, selection + ["force", "dropReplaced"]) { (request) throws(JSONError) in
            .retryDead(try request.region(), try DeadLetterSelection(request), below: .max)
        },
        "drop-dead": Self(.operate, selection) { (request) throws(JSONError) in
            .dropDead(try request.region(), try DeadLetterSelection(request), below: .max)
        },
        "remove": Self(.operate, RemovalStep.names + ["epoch"]),
        "accept-clock": Self(.operate, []),
    ]

    /// The requests with which an application runs its own replicas; a node has routes and subcommands instead.
    private static let replicas: [String: Self] = [
        "create": Self(nil, DeploymentChange.creationMembers),
        "member": Self(nil, []),
        "metrics": Self(nil, []),
        "forget": Self(nil, ["member"]),
        "raise-version": Self(nil, ["members"]),
    ]

    private static let replays: [String: Self] = [
        "batch": Self(nil, ["region", "from", "entries", "bytes", "waitMs", "interrupt", "continues"]),
        "missing": Self(nil, ["region", "resyncs"]) { (request) throws(JSONError) in
            .recordMissingWrite(try request.region(), resyncs: try request.required("resyncs"))
        },
        "epoch-seen": Self(nil, ["epochSeen"]) { (request) throws(JSONError) in
            .recordEpochSeen(try request.required("epochSeen"))
        },
        "send-failed": Self(nil, ["region", "position", "atMs", "text"]) { (request) throws(JSONError) in
            let failure = DeliveryRecord.Failure(
                position: try request.required("position"),
                at: try request.required("atMs"),
                text: try request.required("text")
            )
            return .recordFailure(try request.region(), failure)
        },
        "take": Self(nil, ["region", "queue", "through"]) { (request) throws(JSONError) in
            .take(try request.region(), through: try request.queuePlace("through"))
        },
        "set-attempts": Self(nil, ["region", "queue", "position", "attempts"]) { (request) throws(JSONError) in
            .setAttempts(try request.region(), at: try request.queuePlace("position"), try request.required("attempts"))
        },
        "park": Self(nil, ["region", "queue", "first", "through", "byKey", "attempts", "reason", "rowBytes"]) {
            (request) throws(JSONError) in .park(try request.region(), try ParkedEntries(request))
        },
    ]
}

extension JSONFields {
    fileprivate func region() throws(JSONError) -> RegionID { try required("region") }

    fileprivate func queuePlace(_ name: String) throws(JSONError) -> FailoverCommand.QueuePlace {
        FailoverCommand.QueuePlace(queue: try required("queue"), position: try required(name))
    }
}

extension FailoverCommand {
    /// Decodes the command of a request.
    init(_ kind: String, _ members: JSONFields) throws(JSONError) {
        guard let decode = ControlOperation.all[kind]?.command else { throw JSONError("'\(kind)' is not a command") }
        self = try decode(members)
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
            self.init("ack", ["region": region, "through": through, "batch": batch?.members, "epoch": epoch])
        case .take(let region, let place):
            self.init("take", ["region": region, "queue": place.queue, "through": place.position])
        case .dropExcess(let region): self.init("drop-excess", ["region": region])
        case .setLimits(let region, let limits):
            self.init("set-limits", JSONFields([("region", region.json)] + limits.members.all))
        case .setTotalLimits(let limits):
            self.init("set-total-limits", ["entries": limits.entriesMax, "bytes": limits.bytesMax])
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
        case .retryDead(let region, let selection, _): self.init("retry-dead", selection.members(region))
        case .dropDead(let region, let selection, _): self.init("drop-dead", selection.members(region))
        case .remove(let step): self.init("remove", step.members)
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
