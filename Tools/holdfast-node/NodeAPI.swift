#if Etcd
import EtcdLog
import HTTPTypes
import Holdfast
import Hummingbird
import NIOCore
import Platform
import RaftApply
import TextFormats

/// The HTTP API of a replica: JSON on one address.
struct NodeAPI: Sendable {
    let replica: Replica
    let controller: ReplicatedController
    let log: EtcdLog
    let snapshots: HTTPSnapshots
    let deliveries: Deliveries
    let endpoint: APIEndpoint
    let failovers = Failovers()
    let history = QueueHistory()

    private static let pieceBytes = 256 << 10
    /// The largest append that is parsed on the event loop, which takes a millisecond.
    private static let shortBytesMax = 64 << 10

    /// Answers requests until the task is cancelled.
    func run(on loop: any EventLoop) async throws {
        let isShort = { @Sendable (request: APIRequest) in
            request.path == "/append" && request.body.count <= Self.shortBytesMax
        }
        let (credentials, rules) = (endpoint.credentials, BrowserRules(names: endpoint.names))
        var server = APIServer(address: endpoint.address, loop: loop, isShort: isShort, handler: answer)
        server.logger = replica.options.logger
        server.limits = endpoint.limits
        server.listens = ServiceManager.reportReady
        server.tls = { credentials.server }
        server.check = { request, channel in
            // A page of another site cannot know a token. So with tokens, a proxy on this machine may use any name.
            let tokens = credentials.tokens
            if tokens?.knowsSender(of: request) != true {
                try rules.check(request.head, isLocal: tokens == nil && channel.localAddress?.isLoopback ?? false)
            }
            try tokens?.check(request)
        }
        try await server.run()
    }

    private func answer(_ request: APIRequest) async -> Response {
        do {
            return try await handle(request)
        } catch let error as BadRequest {
            return error.response
        } catch let error as HoldfastError {
            return .json(error.json, error.httpStatus)
        } catch {
            return BadRequest("\(error)", .internalServerError, "other").response
        }
    }

    private func handle(_ request: APIRequest) async throws -> Response {
        let query = Query(request)
        try request.checkParameters()
        switch request.method {
        case .get, .head: return try await read(request.path, query)
        case .post where request.path == "/append": return .json(try await append(request.body, query))
        case .post where request.path == "/link":
            return Response(.ok, type: "text/plain", await controller.answer(request.body))
        case .post: return try await change(request, query)
        default:
            throw BadRequest("There is no \(request.method.rawValue) \(request.path). See the guide 'Run on etcd'.")
        }
    }

    private func read(_ path: String, _ query: Query) async throws -> Response {
        if let file = StatusPage.file(path) { return file }
        switch path {
        case "/state": return .json(try await state(try query.consistency()))
        case "/configuration":
            return .json(try await deployment(try query.consistency()).machine.configuration.json)
        case "/plan": return .json(try await plan(try query.consistency()))
        case "/lead": return .json(try await lead(query))
        case "/health": return health()
        case "/live": return live()
        case "/ready": return await ready()
        case "/status": return .json(try await status())
        case "/overview": return .json(try await overview())
        case "/deliveries":
            // Only the leading replica sends.
            return .json(deliveries.json(replica.isLeading ? try await controller.statistics(.local) : []))
        case "/metrics": return .text(try await metrics())
        case "/digest": return .json(try await digest(query))
        case "/batches":
            let region = try query.region()
            let entries = try await controller.head(
                of: region,
                entriesMax: Int(clamping: try query.number("max") ?? 256),
                try query.consistency()
            )
            return .lines(entries.map { $0.json(region, .base64) })
        case "/replay":
            let region = try query.region()
            return .json(try await controller.replaySettings(for: region, try query.consistency()).members(region).json)
        case "/dlq": return .lines(try await DeadLetterRequest(controller, query).list(query))
        case _ where path.hasPrefix(HTTPSnapshots.path): return try snapshots.response(path)
        default: throw BadRequest("There is no GET \(path). See the guide 'Run on etcd'.")
        }
    }

    // MARK: Changes

    private func append(_ body: [UInt8], _ query: Query) async throws -> JSON {
        let (known, new) = try parse(body)
        let (regions, epoch) = (try query.regions(), try query.number("epoch"))
        let receipts =
            new.isEmpty
            ? try await controller.append(known, to: regions, ifEpoch: epoch)
            : try await controller.append(new: new, to: regions, ifEpoch: epoch)
        return .array(receipts.map(\.json))
    }

    /// The writes of a body, with identities or without: lines, an array, or any other form that 'holdfast append'
    /// takes.
    private func parse(_ body: [UInt8]) throws -> (known: [OutstandingWrite], new: [NewWrite]) {
        var splitter = ObjectSplitter(lengthMax: APILimits.bodyBytesMax)
        var decoder = InputWrites()
        var (known, new): ([OutstandingWrite], [NewWrite]) = ([], [])
        var rest = body[...]
        while true {
            // Parse the body in pieces, so that it is not in memory twice.
            let piece = Array(rest.prefix(Self.pieceBytes))
            rest = rest.dropFirst(piece.count)
            do throws(ForeignInput) {
                try splitter.take(piece)
            } catch {
                throw BadRequest("The body is \(error.what), not JSON. \(error.advice)")
            }
            while let object = splitter.next() {
                do throws(MalformedLine) {
                    switch try decoder.decode(object) {
                    case .known(let write): known.append(write)
                    case .new(let write): new.append(write)
                    }
                } catch {
                    throw BadRequest("\(object.place(line: error.line).name): \(error.reason).")
                }
            }
            if piece.isEmpty { return (known, new) }
        }
    }

    private func configure(_ body: [UInt8], ifEpoch: UInt64?) async throws -> Response {
        let present = try await controller.view().machine?.configuration
        let request = try DeploymentRequest(body, changing: present)
        let events = try await controller.configure(request.configuration, force: request.force, ifEpoch: ifEpoch)
        for queue in try await controller.statistics() {
            let limits = request.changing(queue.limits)
            if limits != queue.limits { try await controller.setLimits(limits, for: queue.region) }
        }
        return lead(events)
    }

    /// The changes whose commands carry the expected epoch.
    private static let fenced: Set<String> = ["/configure", "/acknowledge", "/fail", "/switchover", "/readmit"]

    private func change(_ request: APIRequest, _ query: Query) async throws -> Response {
        let (path, body, caller) = (request.path, request.body, "POST \(request.path) from \(request.client)")
        let epoch = try query.number("epoch")
        if let epoch, !Self.fenced.contains(path) {
            let machine = try await controller.machine()
            do throws(FailoverError) { try machine.checkEpoch(epoch) } catch { throw HoldfastError(error) }
        }
        switch path {
        case "/configure":
            return try await configure(body, ifEpoch: epoch)
        case "/acknowledge":
            guard let through = try query.number("through") else {
                throw BadRequest("Give 'through', the last position to acknowledge.")
            }
            return .json(
                try await controller.acknowledge(try query.region(), through: through, ifEpoch: epoch).json
            )
        case "/drain":
            let region = try query.region()
            let most = Int(clamping: try query.number("max") ?? .max)
            return .json(try await controller.drain(region, max: most).json(region))
        case "/heartbeat": return lead(try await controller.heartbeat(try query.region()))
        case "/fail": return try await fail(query, ifEpoch: epoch, by: caller)
        case "/switchover": return try await switchover(query, ifEpoch: epoch, by: caller)
        case "/lead": return .json(try await lease(query))
        case "/readmit":
            return lead(
                try await controller.readmit(
                    try query.region(),
                    maximumPending: try query.number("maximumPending") ?? 0,
                    force: try query.flag("force"),
                    ifEpoch: epoch
                )
            )
        case "/pause": return lead(try await controller.pause(try query.region(), reason: query["reason"] ?? ""))
        case "/resume": return lead(try await controller.resume(try query.region()))
        case "/replay": return .json(try await setReplay(try query.region(), body))
        case "/dlq/retry": return .json(try await DeadLetterRequest(controller, query).retry())
        case "/dlq/drop": return .json(try await DeadLetterRequest(controller, query).drop())
        case "/clear-resync": return lead(try await controller.clearResync(try query.region()))
        case "/check-digest": return .json(try await digest(at: try await controller.checkDigest()))
        case "/raise-version":
            try await controller.raiseVersion()
            return Response(status: .noContent)
        case "/snapshot":
            try await replica.publishSnapshot(through: snapshots)
            return Response(status: .noContent)
        default: throw BadRequest("There is no POST \(path). See the guide 'Run on etcd'.")
        }
    }

    private func setReplay(_ region: RegionID, _ body: [UInt8]) async throws -> JSON {
        let settings = try await controller.replaySettings(for: region).changed(by: body)
        try await controller.setReplaySettings(settings, for: region)
        return settings.members(region).json
    }

    /// The events, and the acting primary as far as this replica has applied the log.
    private func lead(_ events: [FailoverEvent]) -> Response {
        let machine = replica.stateMachine.machine
        let answer = JSON.members([
            "epoch": machine.map { .unsigned($0.epoch) },
            "actingPrimary": machine.map { .string($0.actingPrimary.rawValue) }, "events": .array(events.map(\.json)),
        ])
        return .json(.object(answer))
    }

    // MARK: Reads

    private func state(_ consistency: ReadConsistency) async throws -> JSON {
        let (machine, view) = try await deployment(consistency)
        return try machine.json(view, member: replica.options.name)
    }

    private func deployment(_ consistency: ReadConsistency) async throws -> (
        machine: FailoverMachine, view: ReplicaView
    ) {
        let view = try await controller.view(consistency)
        guard let machine = view.machine else {
            throw HoldfastError(
                code: .notConfigured,
                message: "There is no deployment yet. Create one with POST /configure."
            )
        }
        return (machine, view)
    }

    private func digest(_ query: Query) async throws -> JSON {
        if let index = try query.number("index") { return try await digest(at: index) }
        let (position, digest) = try await replica.stateMachine.digest()
        return json(digest, at: position.index)
    }

    /// The digest that was stored at an index; waits until this replica has applied the index.
    private func digest(at index: UInt64) async throws -> JSON {
        try await replica.wait(for: .index(index))
        guard let digest = try await replica.stateMachine.storedDigests()[index] else {
            throw BadRequest("No digest is stored for index \(index). POST /check-digest stores one.")
        }
        return json(digest, at: index)
    }

    private func json(_ digest: String, at index: UInt64) -> JSON {
        .object([
            ("member", .string(replica.options.name)), ("index", .unsigned(index)), ("digest", .string(digest)),
        ])
    }
}
#endif
