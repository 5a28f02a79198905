internal import HoldfastPlatform
internal import HoldfastTextFormats
internal import RegionFailover
internal import ReplayFormat
package import ReplayStore

/// Executes the requests of one client.
///
/// A service has one session for each connection to its socket. The command-line tool also uses a session when it opens
/// a store itself, so a subcommand behaves the same in both cases.
package final class ControlSession: Sendable {
    /// The longest wait that a request can ask for, in milliseconds.
    private static let waitMax: UInt32 = 60_000

    /// Returns the controller that executes the requests; nil once that controller has been released.
    private let target: @Sendable () -> (any ControlTarget)?
    /// A description of the client, for the log and the history.
    private let caller: String
    /// The queues that this client has claimed in order to read batches.
    private let loans = Lock<[RegionID: ConsumerClaim]>([:])

    package init(by caller: String, _ target: @escaping @Sendable () -> (any ControlTarget)?) {
        (self.caller, self.target) = (caller, target)
    }

    /// Whether the client has claimed a queue; evicting its connection would also release that claim.
    var hasClaims: Bool { loans.withLock { !$0.isEmpty } }

    /// Executes a request, and returns its response.
    ///
    /// `report`: Receives the `progress` messages, if the request asks for them.
    package func respond(to request: ControlMessage, report: @escaping @Sendable (ControlMessage) -> Void)
        async throws(HoldfastError) -> ControlMessage
    {
        guard let target = target() else { throw .serviceEnds }
        try check(request)
        switch request.kind {
        case "append": return ControlMessage("ok", try await append(request, target).members)
        case "wal-append": return ControlMessage("ok", try await target.appendToWAL(request).members)
        case "hello": return ControlMessage("ok", try hello(request, target))
        case "look":
            try await target.flushToFiles()
            return ControlMessage("ok", ["nowMs": target.now])
        case "health": return ControlMessage("ok", try await target.health().healthFields(target.consumers))
        case "batch": return try await claimBatch(request, target)
        case "lease": return ControlMessage("ok", try await target.lease(try request.read(LeaseRequest.init)).members)
        case "lead":
            let (epoch, wait) = try request.read { (members) throws(JSONError) in
                (try members.optional("after", UInt64.self), try Self.waitMilliseconds(members))
            }
            return ControlMessage("ok", try await target.lead(after: epoch, within: wait).members)
        case "sync":
            return ControlMessage("ok", try await target.sync(request, within: try request.read(Self.waitMilliseconds)))
        case "fail", "switchover":
            return ControlMessage(
                "ok",
                FailoverOutcome.promotion(try await changeLead(request, target, report)).members
            )
        case "configure": return ControlMessage("ok", ["events": try await configure(request, target)])
        case "create":
            let change = try request.read { (members) throws(JSONError) in
                try DeploymentChange(members.json, changing: nil)
            }
            return ControlMessage("ok", ["created": try await change.create(on: target)])
        case "member": return ControlMessage("ok", try await target.memberStatus())
        case "metrics":
            guard let metrics = target.metrics else { throw .noMetrics }
            return ControlMessage("ok", ["text": try await metrics()])
        case "forget":
            // This is no error, because a caller may repeat the request, and a member expires by itself.
            guard try await !target.forget(member: try request.read(Self.member)) else { return ControlMessage("ok") }
            let warning =
                "No member has this name, so none was forgotten. The request 'member' lists those that report."
            return ControlMessage("ok", ["warning": warning])
        case "raise-version":
            let count = try request.read { (members) throws(JSONError) in try members.optional("members", UInt32.self) }
            try await target.raiseVersion(members: count.map { Int($0) })
            return ControlMessage("ok")
        case "retry-dead": return try await retry(request, target)
        case "remove":
            let step = try request.read { (members) throws(JSONError) in try RemovalStep(members, by: caller) }
            let result = try await target.remove(step, if: try Self.context(request))
            return ControlMessage("ok", ["count": result.count, "mayArriveThrough": result.mayArriveThrough])
        case "accept-clock":
            let before = target.now
            try await target.acceptClock()
            return ControlMessage("ok", ["beforeMs": before, "nowMs": target.now])
        default:
            let (command, rowBytes) = try request.read { (members) throws(JSONError) in
                (try FailoverCommand(request.kind, members), try members.optional("rowBytes", [UInt32].self) ?? [])
            }
            if case .acknowledge(let region, let through, let batch, let epoch) = command {
                let outcome = try await target.acknowledge(
                    region,
                    through: through,
                    last: try request.read(Self.identity),
                    of: batch,
                    ifEpoch: epoch
                )
                return ControlMessage("ok", outcome.members)
            }
            if case .setLease = command { try target.checkIsController() }
            let puts = rowBytes.map { min(Int($0), 2 * OutstandingWrite.valueSizeMax) }
            // The command for "readmit" contains the expected epoch itself, and needs no context for it.
            let context = request.kind == "readmit" ? FailoverCommand.Context() : try Self.context(request)
            return ControlMessage("ok", try await target.perform(command, if: context, adding: puts).members)
        }
    }

    private static func member(_ members: JSONFields) throws(JSONError) -> String {
        let name: String = try members.required("member")
        guard (1...255).contains(name.utf8.count) else { throw JSONError("\"member\" does not have 1 to 255 bytes") }
        return name
    }

    private static func identity(_ members: JSONFields) throws(JSONError) -> WriteIdentity? {
        guard let text = try members.optional("identity", String.self) else { return nil }
        guard let identity = WriteIdentity(text: text) else {
            throw JSONError("\"identity\" is not ORIGIN/INCARNATION/SEQUENCE")
        }
        return identity
    }

    private static func context(_ request: ControlMessage) throws(HoldfastError) -> FailoverCommand.Context {
        FailoverCommand.Context(
            ifEpoch: try request.read { (members) throws(JSONError) in try members.optional("epoch") }
        )
    }

    private func configure(_ request: ControlMessage, _ target: any ControlTarget) async throws(HoldfastError)
        -> [FailoverEvent]
    {
        let present = try await target.linearizableMachine().configuration
        let change = try request.read { (members) throws(JSONError) in
            try DeploymentChange(.object(members.all.filter { $0.0 != "epoch" }), changing: present)
        }
        return try await change.perform(on: target, ifEpoch: try Self.context(request).ifEpoch)
    }

    private func retry(_ request: ControlMessage, _ target: any ControlTarget) async throws(HoldfastError)
        -> ControlMessage
    {
        let (region, selection, force, drops) = try request.read { (members) throws(JSONError) in
            (
                try members.required("region", RegionID.self), try DeadLetterSelection(members),
                try members.optional("force", Bool.self), try members.optional("dropReplaced") == true
            )
        }
        guard force != true || !drops else { throw .malformed("it has both \"force\" and \"dropReplaced\"") }
        let context = try Self.context(request)
        if force == true {
            return ControlMessage(
                "ok",
                try await target.perform(.retryDead(region, selection, below: .max), if: context).members
            )
        }
        _ = try await target.linearizableMachine()
        let outcome = try await GuardedRetry(region, selection, drops ? .dropReplaced : .refuse).run(target.store) {
            (command) async throws(HoldfastError) in try await target.perform(command, if: context)
        }
        switch outcome {
        case .done(let result):
            return ControlMessage("ok", JSONFields([("count", result.retried.json)] + result.members))
        case .refused(let refusal):
            return ControlMessage(
                "error",
                ["code": refusal.code, "region": region, "message": refusal.message(region)]
            )
        }
    }

    private func changeLead(
        _ request: ControlMessage,
        _ target: any ControlTarget,
        _ report: @escaping @Sendable (ControlMessage) -> Void
    ) async throws(HoldfastError) -> Promotion {
        let (command, region, closing, within, reportsProgress) = try request.read { (members) throws(JSONError) in
            (
                try FailoverCommand(request.kind, members), try members.required("region", RegionID.self),
                try members.optional("primaryIsOff", UInt64.self), try members.optional("withinMs", UInt32.self),
                try members.optional("progress") == true
            )
        }
        let reason: String = try request.read { (members) throws(JSONError) in try members.optional("reason") ?? "" }
        guard reason.utf8.count <= LeadCause.bytesMax else {
            throw .malformed("\"reason\" has more than \(LeadCause.bytesMax) bytes")
        }
        let change = LeadChange(target, cause: LeadCause(by: caller, reason: reason)) { progress in
            let members: JSONFields = [
                "stage": progress.stage.rawValue, "closing": progress.closing?.number, "text": "\(progress)",
            ]
            if reportsProgress { report(ControlMessage("progress", members)) }
        }
        if let closing {
            let epoch = try request.read { (members) throws(JSONError) in try members.optional("epoch", UInt64.self) }
            return try await change.finishAtOnce(closing, of: region, ifEpoch: epoch)
        }
        return try await change.run(command, within: within.map { Int64($0) } ?? LeadChange.withinMilliseconds)
    }

    private func check(_ request: ControlMessage) throws(HoldfastError) {
        guard let names = ControlOperation.all[request.kind]?.members else {
            throw Self.unknownError("the request '\(request.kind)'")
        }
        for (name, _) in request.members.all where !names.contains(name) {
            throw Self.unknownError("\"\(printable(String(name.prefix(64))))\" in the request '\(request.kind)'")
        }
        if case .none = request.content { return }
        guard request.kind == "append" || request.kind == "wal-append" else {
            throw .malformed("only 'append' and 'wal-append' have more than one line")
        }
    }

    private static func unknownError(_ what: String) -> HoldfastError {
        HoldfastError(
            code: .unknownCommand,
            message:
                "The service does not know \(what): it has version \(ControlMessage.version) of the protocol. Nothing "
                + "was changed. If the name is right, the service is older than this command: update it."
        )
    }

    private func hello(_ request: ControlMessage, _ target: any ControlTarget) throws(HoldfastError) -> JSONFields {
        let (version, store) = try request.read { (members) throws(JSONError) in
            (try members.required("version", UInt32.self), try members.optional("store", String.self))
        }
        guard version <= ControlMessage.version else { throw Self.unknownError("version \(version)") }
        let own = target.store.storeID.description
        guard store ?? own == own else {
            throw HoldfastError(
                code: .notFound,
                message:
                    "The service on this socket has the store \(own) open, which is another one than the client names. "
                    + "Nothing was changed. The data file was replaced while the service ran: stop the service."
            ).because(.movedStore)
        }
        return ["version": ControlMessage.version, "store": own, "replica": target.isReplica, "nowMs": target.now]
    }

    private static func waitMilliseconds(_ members: JSONFields) throws(JSONError) -> Int64 {
        let milliseconds: UInt32 = try members.optional("waitMs") ?? 0
        guard milliseconds <= waitMax else { throw JSONError("\"waitMs\" is more than \(waitMax)") }
        return Int64(milliseconds)
    }

    private func append(_ request: ControlMessage, _ target: any ControlTarget) async throws(HoldfastError)
        -> FailoverOutcome
    {
        let (sender, epoch, wait) = try request.read { (members) throws(JSONError) in
            (
                try members.optional("except", RegionID.self), try members.optional("epoch", UInt64.self),
                try Self.waitMilliseconds(members)
            )
        }
        let regions = try request.read { (members) throws(JSONError) -> [RegionID] in
            guard sender != nil else { return try members.required("regions") }
            guard try members.optional("regions", [RegionID].self) == nil else {
                throw JSONError("it has both \"regions\" and \"except\"")
            }
            return []
        }
        let writes: AppendWrites =
            switch request.content {
            case .writes(let known): .known(known)
            case .new(let new): .new(new)
            case .none, .entries: .known([])
            }
        let stated = try request.read { (members) throws(JSONError) in try Requeue(members: members) }
        if let stated, stated.receipt != nil {
            guard regions.count == 1, case .known(let known) = writes else {
                throw .malformed("\"moved\" needs one region and identities")
            }
            return .appended(try await target.append(known, to: regions, as: stated, ifEpoch: epoch))
        }
        let requeue = stated ?? (request.hasOldWrites ? Requeue() : nil)
        guard let sender else {
            return .appended(
                try await target.append(writes, to: regions, ifEpoch: epoch, waitMilliseconds: wait, as: requeue)
            )
        }
        let commutes = try request.read { (members) throws(JSONError) in try members.optional("commutes") == true }
        return .appended(
            try await target.append(
                writes,
                except: sender,
                commutes: commutes,
                ifEpoch: epoch,
                waitMilliseconds: wait,
                as: requeue
            )
        )
    }

    /// Claims a queue for the rest of this session, and returns a batch of its entries.
    private func claimBatch(_ request: ControlMessage, _ target: any ControlTarget) async throws(HoldfastError)
        -> ControlMessage
    {
        let (region, from, entries, bytes, wait, interrupts) = try request.read { (members) throws(JSONError) in
            (
                try members.required("region", RegionID.self), try members.optional("from", UInt64.self),
                min(Int(try members.optional("entries", UInt32.self) ?? 256), StoreLimits.callEntriesMax),
                // Cap the batch at 16 MiB, which fits into a message even in the worst case of JSON escaping: keys that
                // consist of control characters.
                min(Int(try members.optional("bytes", UInt32.self) ?? 1 << 20), 16 << 20),
                try Self.waitMilliseconds(members), try members.optional("interrupt") ?? false
            )
        }
        // A client that asks for the boundaries of the appends ends its batches itself.
        let continues = try request.read { (members) throws(JSONError) in try members.optional("continues") == true }
        guard target.regions.contains(region) else { throw .unknownRegion(region) }
        // The threads of an application that uses the C library share one session.
        try loans.withLock { (loans) throws(HoldfastError) in
            guard loans[region]?.interrupts != interrupts else { return }
            loans[region] = try target.consumers.claimForClient(region, interrupts: interrupts, target.signal)
        }
        let deadline = Deadline(after: wait, on: target.source.polling)
        while true {
            let version = target.signal.version(of: region)
            try target.store.checkUsable()
            if !interrupts { try target.store.checkClaim(region) }
            var head = try await target.readHead(region, from: from, entriesMax: max(1, entries), bytesMax: bytes)
            if !continues { head = head.endingBetweenAppends }
            if entries == 0 || !interrupts && target.consumers.isInterrupted(region) { head.entries = QueueEntries() }
            let left = deadline.millisecondsLeft
            guard head.entries.isEmpty, left > 0, !Task.isCancelled else {
                let sent = SentBatch(queue: head.queue, entries: UInt32(head.entries.count), goneBefore: head.gone)
                let members: JSONFields = [
                    "region": region, "epoch": target.store.epoch, "batch": sent.members,
                    "continues": continues ? true : nil,
                ]
                return ControlMessage("ok", members, .entries(head.entries))
            }
            await target.signal.wait(for: region, after: version, atMost: left, by: target.source.polling)
        }
    }
}

extension ReplayStore.Head {
    /// Decodes the response to a `batch` request: the entries that the service has read from a queue.
    package init(_ response: ControlMessage) throws(HoldfastError) {
        let (sent, epoch) = try response.read { (members) throws(JSONError) in
            (try SentBatch(try members.required("batch")), try members.required("epoch", UInt64.self))
        }
        self.init(queue: sent.queue, gone: sent.goneBefore)
        self.epoch = epoch
        if case .entries(let entries) = response.content { self.entries = entries }
    }
}

extension Health {
    /// The response to `health`, including the status of the replays in this process.
    fileprivate func healthFields(_ consumers: ConsumerRegistry) -> JSONFields {
        let rows = regions.map { region -> JSONFields in
            let replay = consumers.status(of: region.region)
            return [
                "region": region.region, "role": region.role.rawValue, "state": region.state.rawValue,
                "entries": region.entries, "oldestMs": region.oldestMilliseconds, "dead": region.deadLetters,
                "paused": region.isPaused, "needsResync": region.needsResync, "concerns": region.concerns,
                "failures": replay?.failures, "lastError": replay?.lastError ?? replay?.storeError?.message,
                "lastDeliveredAtMs": replay?.lastDeliveredAt, "blockedMs": region.blockedMilliseconds,
            ]
        }
        return [
            "canServe": canServe, "isGood": isGood, "epoch": epoch, "actingPrimary": actingPrimary,
            "concerns": concerns, "notices": notices.isEmpty ? nil : notices,
            "regions": rows, "lease": outbox?.members,
        ]
    }
}

extension HoldfastError {
    fileprivate static let noMetrics = Self(
        code: .notFound,
        message:
            "Only a member that uses libholdfast answers 'metrics'. A Swift program reports its metrics through "
            + "swift-metrics, and a node at GET /metrics."
    )

    /// The error for a request that was not started because the service is closing the connection.
    static let serviceEnds = Self(
        code: .closed,
        message: "The service has closed this connection. Nothing was changed. Connect again, and repeat the request."
    )
}
