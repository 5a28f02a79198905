internal import RegionFailover
internal import ReplayFormat
package import ReplayStore
internal import TextFormats

// Commands and their outcomes as messages of the control socket.

extension ControlMessage {
    /// The request for a command; nil for one that only the store's own process gives.
    package init?(_ command: FailoverCommand) {
        switch command {
        case .heartbeat(let region): self.init("heartbeat", ["region": region])
        case .demoteAndPromote(let region, let epoch): self.init("fail", ["region": region, "epoch": epoch])
        case .replacePrimary(let region, let successor, let force, let epoch):
            self.init("fail", ["region": region, "to": successor, "force": force, "epoch": epoch])
        case .switchover(let region, let epoch): self.init("switchover", ["region": region, "epoch": epoch])
        case .readmit(let region, let most, let force, let epoch):
            self.init("readmit", ["region": region, "maximumPending": most, "force": force, "epoch": epoch])
        case .pause(let region, let reason, let until):
            self.init("pause", ["region": region, "reason": reason, "untilMs": until])
        case .resume(let region, let until): self.init("resume", ["region": region, "untilMs": until])
        case .clearResync(let region): self.init("clear-resync", ["region": region])
        case .acknowledge(let region, let through, let batch, let epoch):
            self.init("ack", ["region": region, "through": through, "batch": batch?.members, "epoch": epoch])
        case .take(let region, let place):
            self.init("take", ["region": region, "queue": place.queue, "through": place.position])
        case .dropExcess(let region): self.init("drop-excess", ["region": region])
        case .setLimits(let region, let limits):
            self.init("set-limits", Members([("region", region.json)] + limits.members.all))
        case .setTotalLimits(let limits):
            self.init("set-total-limits", ["entries": limits.entriesMax, "bytes": limits.bytesMax])
        case .setReplaySettings(let region, let settings): self.init("set-replay", settings.members(region))
        case .setAttempts(let region, let place, let attempts):
            self.init(
                "set-attempts",
                ["region": region, "queue": place.queue, "position": place.position, "attempts": attempts]
            )
        case .park(let region, let entries):
            let members: Members = [
                "region": region, "queue": entries.queue, "first": entries.positions.lowerBound,
                "through": entries.positions.upperBound, "byKey": entries.cause == .key, "attempts": entries.attempts,
                "reason": entries.reason,
            ]
            self.init("park", members)
        case .retryDead(let region, let selection, _): self.init("retry-dead", selection.members(region))
        case .dropDead(let region, let selection, _): self.init("drop-dead", selection.members(region))
        case .setLease(let milliseconds): self.init("set-lease", ["leaseMs": milliseconds])
        case .wal(.reset(let log, _)): self.init("wal-reset", ["log": log])
        case .wal(.skip(let region)): self.init("wal-skip", ["region": region])
        case .configure, .closing, .observe, .append, .appendFromOutbox, .drain, .raiseVersion, .wal, .withContext:
            return nil
        }
    }
}

extension FailoverCommand {
    /// The command of a request; the caller has checked that its kind is that of a command.
    init(_ kind: String, _ members: Members) throws(JSONError) {
        if kind == "set-lease" {
            self = .setLease(try members.optional("leaseMs"))
            return
        }
        if kind == "wal-start" || kind == "wal-reset" {
            let nonce = UInt64.random(in: 0 ... .max)
            self = .wal(
                kind == "wal-start" ? .start(nonce: nonce) : .reset(ifLog: try members.optional("log"), nonce: nonce)
            )
            return
        }
        if kind == "set-total-limits" {
            let (entries, bytes): (UInt64?, UInt64?) = (try members.optional("entries"), try members.optional("bytes"))
            self = .setTotalLimits(TotalLimits(entriesMax: entries, bytesMax: bytes))
            return
        }
        let region: RegionID = try members.required("region")
        let (epoch, force): (UInt64?, Bool) = (try members.optional("epoch"), try members.optional("force") ?? false)
        func place(_ name: String) throws(JSONError) -> QueuePlace {
            QueuePlace(queue: try members.required("queue"), position: try members.required(name))
        }
        switch kind {
        case "heartbeat": self = .heartbeat(region)
        case "fail":
            let successor: RegionID? = try members.optional("to")
            guard successor != nil || !force else { throw JSONError("\"force\" needs \"to\"") }
            self = .failover(of: region, to: successor, force: force, ifEpoch: epoch)
        case "switchover": self = .switchover(region, ifEpoch: epoch)
        case "readmit":
            let most: UInt64 = try members.optional("maximumPending") ?? 0
            self = .readmit(region, maximumPending: most, force: force, ifEpoch: epoch)
        case "pause":
            self = .pause(region, reason: try members.optional("reason") ?? "", until: try members.optional("untilMs"))
        case "resume": self = .resume(region, until: try members.optional("untilMs"))
        case "clear-resync": self = .clearResync(region)
        case "wal-skip": self = .wal(.skip(region))
        case "ack":
            let batch = try members.optional("batch", Members.self).map(SentBatch.init)
            self = .acknowledge(region, through: try members.required("through"), batch: batch, ifEpoch: epoch)
        case "take": self = .take(region, through: try place("through"))
        case "drop-excess": self = .dropExcess(region)
        case "set-limits": self = .setLimits(region, try QueueLimits(members))
        case "set-replay": self = .setReplaySettings(region, try ReplaySettings(members))
        case "set-attempts": self = .setAttempts(region, at: try place("position"), try members.required("attempts"))
        case "park": self = .park(region, try ParkedEntries(members))
        case "retry-dead": self = .retryDead(region, try DeadLetterSelection(members), below: .max)
        case "drop-dead": self = .dropDead(region, try DeadLetterSelection(members), below: .max)
        default: preconditionFailure("the kind '\(kind)' has no command")
        }
    }
}

extension FailoverOutcome {
    /// The members of the answer.
    var members: Members {
        switch self {
        case .done, .drained, .refused: [:]
        case .events(let events): ["events": events]
        case .promotion(let promotion):
            [
                "failed": promotion.failed, "promoted": promotion.promoted, "epoch": promotion.epoch,
                "events": promotion.events, "closedMs": promotion.closedMilliseconds,
            ]
        case .appended(let receipts): ["receipts": receipts]
        case .acknowledged(let receipt):
            [
                "region": receipt.region, "acknowledged": receipt.acknowledged, "goneBefore": receipt.goneBefore,
                "remaining": receipt.remaining, "events": receipt.events,
            ]
        case .count(let count, _): ["count": count]
        }
    }

    /// Reads the answer to a command or to an append.
    package init(_ answer: ControlMessage) throws(HoldfastError) {
        self = try answer.read { (members) throws(JSONError) in
            // A newer service can have events that this version does not know.
            let events = try members.optional("events", [JSON].self)?.compactMap(FailoverEvent.init(json:))
            if let receipts: [Members] = try members.optional("receipts") {
                return .appended(try receipts.map(AppendReceipt.init))
            }
            if let count: UInt64 = try members.optional("count") { return .count(count, isLast: true) }
            guard let events else { return .done }
            if let promoted: RegionID = try members.optional("promoted") {
                let (failed, epoch): (RegionID, UInt64) = (
                    try members.required("failed"), try members.required("epoch")
                )
                var promotion = Promotion(failed: failed, promoted: promoted, epoch: epoch, events: events)
                promotion.closedMilliseconds = try members.optional("closedMs")
                return .promotion(promotion)
            }
            guard let acknowledged: UInt64 = try members.optional("acknowledged") else { return .events(events) }
            return .acknowledged(
                AcknowledgeReceipt(
                    region: try members.required("region"),
                    acknowledged: acknowledged,
                    goneBefore: try members.required("goneBefore"),
                    remaining: try members.required("remaining"),
                    events: events
                )
            )
        }
    }
}

extension SentBatch {
    var members: Members { ["queue": queue, "entries": entries, "goneBefore": goneBefore] }

    init(_ members: Members) throws(JSONError) {
        self.init(
            queue: try members.required("queue"),
            entries: try members.required("entries"),
            goneBefore: try members.required("goneBefore")
        )
    }
}

extension ParkedEntries {
    fileprivate init(_ members: Members) throws(JSONError) {
        let (first, last): (UInt64, UInt64) = (try members.required("first"), try members.required("through"))
        guard first <= last else { throw JSONError("\"first\" is greater than \"through\"") }
        self.init(
            queue: try members.required("queue"),
            positions: first...last,
            cause: try members.optional("byKey") == true ? .key : .attempts,
            attempts: try members.optional("attempts") ?? 0,
            reason: try members.optional("reason") ?? ""
        )
    }
}

extension DeadLetterSelection {
    fileprivate func members(_ region: RegionID) -> Members {
        switch self {
        case .all: ["region": region, "all": true]
        case .positions(let positions): ["region": region, "positions": positions.sorted()]
        case .key(let key): Members([("region", region.json)] + ValueForm.base64.members("key", key))
        }
    }

    init(_ members: Members) throws(JSONError) {
        var given: [Self] = try members.optional("all") == true ? [.all] : []
        if let positions: [UInt64] = try members.optional("positions") { given.append(.positions(Set(positions))) }
        if let text: String = try members.optional("keyBase64") {
            guard let key = base64Bytes(text) else { throw JSONError("\"keyBase64\" is not valid base64") }
            given.append(.key(key))
        }
        guard given.count == 1 else { throw JSONError("it needs one of \"all\", \"positions\" and \"keyBase64\"") }
        self = given[0]
    }
}
