#if Etcd
import HTTPTypes
import Holdfast
import Hummingbird
import RaftApply
import TextFormats

// The answers of the HTTP API, with the same names as in the output of the tool `holdfast`.

extension Response {
    /// One JSON object, or a list of them.
    static func json(_ json: JSON, _ status: HTTPResponse.Status = .ok) -> Response { lines([json], status) }

    /// Several objects, one per line.
    static func lines(_ objects: [JSON], _ status: HTTPResponse.Status = .ok) -> Response {
        var text: [UInt8] = []
        for object in objects {
            object.write(into: &text)
            text.append(UInt8(ascii: "\n"))
        }
        return Response(status, type: "application/json", text)
    }

    static func text(_ text: String, _ status: HTTPResponse.Status = .ok) -> Response {
        Response(status, type: "text/plain; version=0.0.4", Array(text.utf8))
    }

    init(_ status: HTTPResponse.Status, type: String, _ body: [UInt8]) {
        let body = ResponseBody(byteBuffer: ByteBuffer(bytes: body))
        self.init(status: status, headers: [.contentType: type], body: body)
    }
}

extension BadRequest {
    var json: JSON { .object([("error", .object([("code", .string(code)), ("message", .string(message))]))]) }

    var response: Response {
        var response = Response.json(json, status)
        if status == .unauthorized { response.headers[.wwwAuthenticate] = "Bearer" }
        return response
    }
}

extension AcknowledgeReceipt {
    var json: JSON {
        .object([
            ("region", .string(region.rawValue)), ("acknowledged", .unsigned(acknowledged)),
            ("remaining", .unsigned(remaining)),
        ])
    }
}

extension DrainReceipt {
    func json(_ region: RegionID) -> JSON {
        .object([
            ("region", .string(region.rawValue)), ("entries", .array(entries.map { $0.json(region, .base64) })),
            ("remaining", .unsigned(remaining)),
        ])
    }
}

extension FailoverMachine {
    /// The deployment and its queues, as of one index.
    func json(_ view: ReplicaView, member: String) throws -> JSON {
        .object([
            ("member", .string(member)), ("index", .unsigned(view.index)), ("epoch", .unsigned(epoch)),
            ("actingPrimary", .string(actingPrimary.rawValue)),
            ("regions", .array(try view.queues.map { JSON.object($0.members(try status(of: $0.region))) })),
            ("configuration", configuration.json),
        ])
    }
}

extension QueueStatistics {
    func members(_ status: RegionStatus) -> [(String, JSON)] {
        [
            ("region", .string(region.rawValue)), ("role", .string(status.role.rawValue)),
            ("state", .string(status.state.rawValue)), ("head", .unsigned(headPosition)),
            ("next", .unsigned(nextPosition)),
            ("entries", .unsigned(entries)), ("accepted", .unsigned(accepted)),
            ("acknowledged", .unsigned(acknowledged)),
            ("drained", .unsigned(drained)), ("dropped", .unsigned(dropped)), ("dead", .unsigned(dead)),
            ("lost", .unsigned(lost)), ("isPaused", .bool(isPaused)),
        ]
    }
}

extension HoldfastError {
    /// The HTTP status for each error code.
    var httpStatus: HTTPResponse.Status {
        switch code {
        case .unknownRegion: .notFound
        case .invalidConfiguration, .positionOutOfRange, .identityConflict: .badRequest
        case .noSecondaryAvailable, .illegalTransition, .replayPending, .needsResync, .staleEpoch, .identityBelowFloor,
            .notConfigured, .sessionExpired:
            .conflict
        case .tooLarge: .contentTooLarge
        case .full: HTTPResponse.Status(code: 507, reasonPhrase: "Insufficient Storage")
        case .outcomeUnknown: .gatewayTimeout
        case .overloaded, .logUnavailable, .notLeader, .cancelled: .serviceUnavailable
        default: .internalServerError
        }
    }
}
#endif
