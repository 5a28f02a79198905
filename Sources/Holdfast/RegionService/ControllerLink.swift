internal import HoldfastTextFormats
internal import RegionFailover
internal import ReplayFormat
internal import ReplayStore

/// A transport from a region to a controller in another process.
///
/// `HTTPLink`, in the product `HoldfastHTTP`, implements it over HTTP.
public protocol ControllerLink: Sendable {
    /// Delivers a message to ``RegionService/answer(_:)`` in the region that hosts the store, and returns the response.
    ///
    /// The response must be the one to this same message. The call must throw if no response arrives within a few
    /// seconds, and promptly when its task is cancelled. The caller then retries, which is safe.
    func send(_ message: [UInt8]) async throws -> [UInt8]
}

// Requests to the controller, encoded as messages of the control socket without the length prefix.

extension ControllerLink {
    func lease(_ request: LeaseRequest) async throws -> Lease {
        try await call(ControlMessage("lease", request.members)).read(Lease.init)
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

extension ControlTarget {
    /// Handles a message from a ``ControllerLink``; operator commands are not allowed.
    package func respond(toLinkMessage message: [UInt8]) async -> [UInt8] {
        do throws(HoldfastError) {
            let request = try ControlMessage(decoding: message[...])
            guard ControlMessage.linkKinds.contains(request.kind) else {
                throw .malformed("a link takes only 'lease', 'lead', 'append', 'sync', 'wal-start' and 'wal-append'")
            }
            if request.kind == "append", case .writes(let writes) = request.content,
                request.members.all.allSatisfy({ $0.0 == "regions" || $0.0 == "commutes" }),
                let regions = try? request.members.required("regions", [RegionID].self)
            {
                let commutes = try request.read { (members) throws(JSONError) in
                    try members.optional("commutes") == true
                }
                try await append(fromOutbox: writes, to: regions, commutes: commutes)
            } else {
                let response = try await ControlSession(by: "a link") { self }.respond(to: request) { _ in }
                guard request.kind == "append" else { return response.encodedForLink }
            }
            // Omit the append's receipts from the response: with many regions, they would exceed the size that a link
            // reads.
            return ControlMessage("ok", ["queued": true]).encodedForLink
        } catch {
            return ControlMessage(error).encodedForLink
        }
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

extension ControlMessage {
    /// The kinds of request that a link carries.
    static let linkKinds = ["lease", "lead", "append", "sync", "wal-start", "wal-append"]

    /// Whether the bytes that a link is to send are a lease request.
    package static func isLeaseRequest(_ message: [UInt8]) -> Bool { message.starts(with: "lease ".utf8) }

    /// The message without its length prefix, as the body of an HTTP request or response.
    package var encodedForLink: [UInt8] { Array(encoded()[4...]) }
}
