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
    /// Returns the controller that executes the requests; nil once that controller has been released.
    private let target: @Sendable () -> (any ControlTarget)?
    /// A description of the client, for the log and the history.
    private let caller: String
    /// The queues that this client has claimed in order to read batches.
    private let claims = Lock<[RegionID: ConsumerClaim]>([:])

    package init(by caller: String, _ target: @escaping @Sendable () -> (any ControlTarget)?) {
        (self.caller, self.target) = (caller, target)
    }

    /// Whether the client has claimed a queue; evicting its connection would also release that claim.
    var hasClaims: Bool { claims.withLock { !$0.isEmpty } }

    /// Executes a request, and returns its response; an invalid argument is reported as `malformedRequest`.
    ///
    /// `report`: Receives the `progress` messages, if the request asks for them.
    package func respond(to request: ControlMessage, report: @escaping @Sendable (ControlMessage) -> Void)
        async throws(HoldfastError) -> ControlMessage
    {
        do {
            return try await execute(request, report: report)
        } catch {
            throw error as? HoldfastError ?? .malformed("\(error)")
        }
    }

    /// Does the same for a front end that has its own error for an invalid argument, which this throws as `JSONError`.
    package func execute(_ request: ControlMessage, report: @escaping @Sendable (ControlMessage) -> Void) async throws
        -> ControlMessage
    {
        guard let target = target() else { throw HoldfastError.serviceEnds }
        try check(request)
        switch request.kind {
        case "append": return ControlMessage("ok", try await append(request, target).jsonFields)
        case "wal-append": return ControlMessage("ok", try await target.appendToWAL(request).jsonFields)
        case "batch": return try await claimBatch(request.members, target)
        case "retry-dead" where try !request.members.flag("force"): return try await retry(request.members, target)
        case "fail", "switchover": return ControlMessage("ok", try await changeLead(request, target, report).jsonFields)
        default: return ControlMessage("ok", try await result(of: request, target))
        }
    }

    private func result(of request: ControlMessage, _ target: any ControlTarget) async throws -> JSONFields {
        let fields = request.members
        switch request.kind {
        case "hello": return try hello(fields, target)
        case "look":
            try await target.flushToFiles()
            return ["nowMs": target.now]
        case "health": return try await target.health().healthFields(target.consumers)
        case "lease":
            let lease = try LeaseRequest(fields)
            if let epoch = try fields.epoch() { try await target.checkEpoch(epoch) }
            return try await target.lease(lease).jsonFields
        case "lead":
            return try await target.lead(after: try fields.optional("after"), within: try fields.wait()).jsonFields
        case "sync": return try await target.sync(fields, within: try fields.wait())
        case "configure": return ["events": try await configure(fields, target)]
        case "create": return ["created": try await DeploymentChange(fields.json, changing: nil).create(on: target)]
        case "change-limits", "change-replay": return try await changeSettings(request, target)
        case "member": return try await target.memberStatus()
        case "metrics":
            guard let metrics = target.metrics else { throw HoldfastError.noMetrics }
            return ["text": try await metrics()]
        case "forget":
            let name: String = try fields.required("member")
            guard (1...255).contains(name.utf8.count) else { throw JSONError("\"member\" must be 1 to 255 bytes long") }
            // This is no error, because a caller may repeat the request, and a member expires by itself.
            let warning =
                "No member has this name, so none was forgotten. The request 'member' lists those that report."
            return ["warning": try await target.forget(member: name) ? nil : warning]
        case "raise-version":
            try await target.raiseVersion(members: try fields.optional("members", UInt32.self).map { Int($0) })
            return [:]
        case "remove":
            let result = try await target.remove(try RemovalStep(fields, by: caller), if: try fields.context())
            return ["count": result.count, "mayArriveThrough": result.mayArriveThrough]
        case "accept-clock":
            let before = target.now
            try await target.acceptClock()
            return ["beforeMs": before, "nowMs": target.now]
        default: return try await perform(try FailoverCommand(request, now: target.now), fields, target).jsonFields
        }
    }

    private func perform(_ command: FailoverCommand, _ fields: JSONFields, _ target: any ControlTarget) async throws
        -> FailoverOutcome
    {
        let rowBytes: [UInt32] = try fields.optional("rowBytes") ?? []
        let puts = rowBytes.map { min(Int($0), 2 * OutstandingWrite.valueSizeMax) }
        switch command {
        case .acknowledge(let region, let through, let batch, let epoch):
            let text: String? = try fields.optional("identity")
            let last = text.flatMap(WriteIdentity.init(text:))
            guard last != nil || text == nil else {
                throw JSONError("Give 'identity' as ORIGIN/INCARNATION/SEQUENCE, such as us/1/256.")
            }
            return try await target.acknowledge(
                region,
                through: through,
                last: last,
                of: batch,
                adding: puts,
                ifEpoch: epoch
            )
        // This command contains the expected epoch itself.
        case .readmit: return try await target.perform(command, adding: [])
        case .setLease: try target.checkIsController()
        case .retryDead where try fields.flag("dropReplaced"):
            throw JSONError("it has both \"force\" and \"dropReplaced\"")
        default: break
        }
        return try await target.perform(command, if: try fields.context(), adding: puts)
    }

    private func configure(_ fields: JSONFields, _ target: any ControlTarget) async throws -> [FailoverEvent] {
        try await target.retryingConcurrentChanges {
            var present: FailoverConfiguration?
            do throws(HoldfastError) {
                present = try await target.linearizableMachine().configuration
            } catch {
                guard error.code == .notConfigured, fields.contains("local") || fields.contains("regions") else {
                    throw error
                }
            }
            return try await DeploymentChange(.object(fields.all.filter { $0.0 != "epoch" }), changing: present)
                .perform(on: target, ifEpoch: try fields.epoch())
        }
    }

    private func changeSettings(_ request: ControlMessage, _ target: any ControlTarget) async throws -> JSONFields {
        let (fields, epoch, store) = (request.members, try request.members.epoch(), target.store)
        if request.kind == "change-replay" {
            let region = try fields.region()
            return try await target.changeReplaySettings(of: region, ifEpoch: epoch, by: fields).members(region)
        }
        if let region: RegionID = try fields.optional("region") {
            return try await target.changeLimits(of: region, ifEpoch: epoch) { try $0.changed(by: fields) }.members
        }
        _ = try JSONFields(.object(fields.all.filter { $0.0 != "epoch" }), known: TotalLimits.names)
        return try await target.replace(
            ifEpoch: epoch,
            { try $0.changed(by: fields) },
            by: { .setTotalLimits($0) },
            reading: { try await store.totalLimits() }
        ).members
    }

    private func retry(_ fields: JSONFields, _ target: any ControlTarget) async throws -> ControlMessage {
        let (region, selection, context) = (try fields.region(), try DeadLetterSelection(fields), try fields.context())
        let retry = GuardedRetry(region, selection, try fields.flag("dropReplaced") ? .dropReplaced : .refuse)
        _ = try await target.linearizableMachine()
        let outcome = try await retry.run(target.store) { (command) async throws(HoldfastError) in
            try await target.perform(command, if: context)
        }
        return switch outcome {
        case .done(let result): ControlMessage("ok", ["count": result.retried] + JSONFields(result.jsonFields))
        case .refused(let refusal):
            ControlMessage("error", ["code": refusal.code, "region": region, "message": refusal.message(region)])
        }
    }

    private func changeLead(
        _ request: ControlMessage,
        _ target: any ControlTarget,
        _ report: @escaping @Sendable (ControlMessage) -> Void
    ) async throws -> FailoverOutcome {
        let (command, fields) = (try FailoverCommand(request, now: target.now), request.members)
        let (reason, reportsProgress): (String, Bool) = (
            try fields.optional("reason") ?? "", try fields.flag("progress")
        )
        guard reason.utf8.count <= LeadCause.bytesMax else {
            throw JSONError("'reason' is longer than \(LeadCause.bytesMax) bytes.")
        }
        let change = LeadChange(target, cause: LeadCause(by: caller, reason: reason)) { progress in
            let members: JSONFields = [
                "stage": progress.stage.rawValue, "closing": progress.closing?.number, "text": "\(progress)",
            ]
            if reportsProgress { report(ControlMessage("progress", members)) }
        }
        if let closing: UInt64 = try fields.optional("primaryIsOff") {
            return .promotion(
                try await change.finishAtOnce(closing, of: try fields.region(), ifEpoch: try fields.epoch())
            )
        }
        let within = try fields.optional("withinMs", UInt64.self).map { Int64(clamping: $0) }
        return .promotion(try await change.run(command, within: within ?? LeadChange.withinMilliseconds))
    }

    private func check(_ request: ControlMessage) throws(HoldfastError) {
        guard let arguments = ControlOperation.all[request.kind]?.arguments else {
            throw Self.unknownError("the request '\(request.kind)'")
        }
        for (name, _) in request.members.all where !arguments.contains(where: { $0.name == name }) {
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

    private func hello(_ fields: JSONFields, _ target: any ControlTarget) throws -> JSONFields {
        let (version, store): (UInt32, String?) = (try fields.required("version"), try fields.optional("store"))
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

    private func append(_ request: ControlMessage, _ target: any ControlTarget) async throws -> FailoverOutcome {
        let fields = request.members
        let (sender, epoch, wait) = (
            try fields.optional("except", RegionID.self), try fields.epoch(), try fields.wait()
        )
        let regions: [RegionID] = sender == nil ? try fields.required("regions") : []
        guard try sender == nil || fields.optional("regions", [RegionID].self) == nil else {
            throw JSONError("it has both \"regions\" and \"except\"")
        }
        let writes: AppendWrites =
            switch request.content {
            case .writes(let known): .known(known)
            case .new(let new): .new(new)
            case .none, .entries: .known([])
            }
        let stated = try Requeue(members: fields)
        if let stated, stated.receipt != nil {
            guard regions.count == 1, case .known(let known) = writes else {
                throw JSONError("\"moved\" needs one region and identities")
            }
            return .appended(try await target.append(known, to: regions, as: stated, ifEpoch: epoch))
        }
        let requeue = stated ?? (request.hasOldWrites ? Requeue() : nil)
        guard let sender else {
            return .appended(
                try await target.append(writes, to: regions, ifEpoch: epoch, waitMilliseconds: wait, as: requeue)
            )
        }
        return .appended(
            try await target.append(
                writes,
                except: sender,
                commutes: try fields.flag("commutes"),
                ifEpoch: epoch,
                waitMilliseconds: wait,
                as: requeue
            )
        )
    }

    /// Claims a queue for the rest of this session, and returns a batch of its entries.
    private func claimBatch(_ fields: JSONFields, _ target: any ControlTarget) async throws -> ControlMessage {
        let (region, from, wait) = (try fields.region(), try fields.optional("from", UInt64.self), try fields.wait())
        let entries = min(Int(try fields.optional("entries", UInt32.self) ?? 256), StoreLimits.callEntriesMax)
        // A batch of 16 MiB fits into a message even if JSON must escape every byte of its keys.
        let bytes = min(Int(try fields.optional("bytes", UInt32.self) ?? 1 << 20), 16 << 20)
        // A client that asks for the boundaries of the appends ends its batches itself.
        let (interrupts, continues) = (try fields.flag("interrupt"), try fields.flag("continues"))
        guard target.regions.contains(region) else { throw HoldfastError.unknownRegion(region) }
        // The threads of an application that uses the C library share one session.
        try claims.withLock { (claims) throws(HoldfastError) in
            guard claims[region]?.interrupts != interrupts else { return }
            claims[region] = try target.consumers.claimForClient(region, interrupts: interrupts, target.signal)
        }
        // Otherwise the client would drain entries that the region has already received.
        if interrupts { await target.consumers.acknowledgements.flush(region) }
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
                    "region": region, "epoch": target.store.epoch, "batch": sent.jsonFields,
                    "continues": continues ? true : nil,
                ]
                return ControlMessage("ok", members, .entries(head.entries))
            }
            await target.signal.wait(for: region, after: version, atMost: left, by: target.source.polling)
        }
    }
}

extension JSONFields {
    fileprivate func epoch() throws(JSONError) -> UInt64? { try optional("epoch") }

    fileprivate func context() throws(JSONError) -> FailoverCommand.Context { .init(ifEpoch: try epoch()) }

    /// How long the request may wait, in milliseconds.
    fileprivate func wait() throws(JSONError) -> Int64 {
        let milliseconds: UInt32 = try optional("waitMs") ?? 0
        guard milliseconds <= 60_000 else { throw JSONError("\"waitMs\" is more than 60000") }
        return Int64(milliseconds)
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
            // A wait for room is among the concerns, and is no failure of a send.
            let storeError = region.waitsToPark ? nil : replay?.storeError
            return [
                "region": region.region, "role": region.role.rawValue, "state": region.state.rawValue,
                "entries": region.entries, "oldestMs": region.oldestMilliseconds, "dead": region.deadLetters,
                "paused": region.isPaused, "needsResync": region.needsResync, "concerns": region.concerns,
                "failures": replay?.failures, "lastError": replay?.lastError ?? storeError?.message,
                "lastDeliveredAtMs": replay?.lastDeliveredAt, "blockedMs": region.blockedMilliseconds,
            ]
        }
        return [
            "canServe": canServe, "isGood": isGood, "epoch": epoch, "actingPrimary": actingPrimary,
            "concerns": concerns, "notices": notices.isEmpty ? nil : notices,
            "regions": rows, "lease": outbox?.jsonFields,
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
