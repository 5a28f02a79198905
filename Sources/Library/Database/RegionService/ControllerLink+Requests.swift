internal import HoldfastTextFormats
internal import RegionFailover
internal import ReplayFormat
internal import ReplayStore

// Requests to the controller, encoded as messages of the control socket without the length prefix.

extension ControllerLink {
    func lease(_ request: LeaseRequest) async throws -> Lease {
        try await call(ControlMessage("lease", request.jsonFields)).read(Lease.init)
    }

    /// Looks up the primary; unlike a lease request, this is no heartbeat.
    func lead() async throws -> Lead { try await call(ControlMessage("lead")).read(Lead.init(_:)) }

    func append(_ writes: [OutstandingWrite], to regions: [RegionID], commutes: Bool) async throws {
        let request = ControlMessage(
            "append",
            ["regions": regions, "commutes": commutes ? true : nil],
            .writes(writes)
        )
        guard try await call(request, expecting: "queued", Bool.self) else { throw RegionUnavailable.notAController }
    }

    /// Waits briefly for a sync point, which it takes first if `point` is nil; returns nil if it was not reached.
    func sync(_ region: RegionID, from sender: RegionID, point: inout String?, waitMilliseconds: Int64) async throws
        -> SyncOutcome?
    {
        let members: JSONFields = ["region": region, "sender": sender, "point": point, "waitMs": waitMilliseconds]
        return try await call(ControlMessage("sync", members)).read { (members) throws(JSONError) in
            point = try members.required("point", String.self)
            guard try members.required("reached", Bool.self) else { return nil }
            return SyncOutcome(
                parked: try members.required("parked"),
                gone: try members.required("gone"),
                needsResync: try members.required("needsResync")
            )
        }
    }

    /// Switches the deployment to write-ahead replication, unless it already uses it.
    func startWAL() async throws { _ = try await call(ControlMessage("wal-start"), expecting: "events", [JSON].self) }

    /// Appends entries to the write-ahead log, and returns the current fence, which the next append must pass.
    func append(_ append: WALCommand.Append, _ entries: [WALEntry]) async throws -> UInt64 {
        let members: JSONFields = [
            "region": append.region, "log": append.log, "base": append.base, "fence": append.fence,
            "raisesFence": append.raisesFence,
        ]
        let request = ControlMessage("wal-append", members, .writes(entries.map(\.write)))
        return try await call(request, expecting: "count", UInt64.self)
    }

    /// Sends a request, and returns a required field of the response.
    ///
    /// The caller deletes or commits writes on success. Requiring the field keeps a bare "ok" from a server that is not
    /// a controller from counting as a success.
    func call<Value: JSONReadable>(_ request: ControlMessage, expecting name: String, _ type: Value.Type) async throws
        -> Value
    {
        let response = try await call(request)
        guard let value = try? response.members.required(name, type) else { throw RegionUnavailable.notAController }
        return value
    }

    private func call(_ request: ControlMessage) async throws -> ControlMessage {
        let response = try ControlMessage(decoding: try await send(request.encodedForLink)[...])
        guard response.kind != "error" else { throw try response.read(HoldfastError.init) }
        return response
    }
}

extension RegionUnavailable {
    fileprivate static var notAController: Self {
        Self("the response did not come from a controller: check the link's address")
    }
}

/// The link to a controller in the same process.
struct LocalLink: ControllerLink {
    private let queues: LocalQueues

    init(_ controller: RegionFailoverController) { queues = LocalQueues(controller) }

    func send(_ message: [UInt8]) async -> [UInt8] { await queues.respond(toLinkMessage: message) }
}
