internal import HoldfastCore
internal import HoldfastTextFormats
internal import RaftApply

extension Route {
    /// The health checks, which respond with 503 if they fail.
    static let probes: [Route] = [
        .get(
            "/live",
            role: nil,
            summary: "Liveness check. Restart the process if it fails.",
            parameters: nil,
            returns: .json(["live": .flag, "member": .text, "message?": .text])
        ) {
            api,
            _ in await api.liveness()
        },
        .get(
            "/ready",
            role: nil,
            summary:
                "Readiness check: whether clients should use this node. With for=append, whether it accepts appends.",
            parameters: nil,
            returns: .json([
                "ready": .flag, "member": .text, "appliedIndex": .count, "lastIndex?": .count, "reason?": .text,
                "message?": .text,
            ])
        ) { api, request in await api.readiness(forAppends: request.query["for"] == "append") },
        .get(
            "/health",
            role: nil,
            summary: "Health check, which fails if the store has stopped or the replica is waiting for a snapshot.",
            parameters: nil,
            returns: .other(type: "text/plain")
        ) {
            api,
            _ in await api.health()
        },
    ]

    /// The routes for operators and monitoring.
    static let status: [Route] =
        probes + [
            .get(
                "/status",
                role: .read,
                summary: "Shows all replicas and regions.",
                parameters: [],
                returns: .json(statusSchema)
            ) { api, _ in
                .json(try await api.status().json)
            },
            .get(
                "/overview",
                role: .read,
                summary: "Shows the status with its problems, and the last hour of each queue.",
                parameters: [],
                returns: .json([
                    "status": statusSchema,
                    "problems": .list(["problem": .text, "next": .text, "isCommand": .flag, "kind": .text]),
                    "history": .list(["region": .region, "agoMs": .integer, "entries": .count, "oldestMs": .integer]),
                ])
            ) { api, _ in .json(try await api.overview()) },
            .get(
                "/deliveries",
                role: .read,
                summary: "Shows this node's delivery failures for each region.",
                parameters: [],
                returns: .json(.list(delivery))
            ) { api, _ in
                let queues = api.backend.isSending ? try await api.backend.view(.local).queues : []
                return .json(api.deliveries.json(queues, registry: api.backend.target?.consumers))
            },
            .get(
                "/metrics",
                role: .read,
                summary: "Returns the metrics for Prometheus.",
                parameters: nil,
                returns: .other(type: "text/plain")
            ) { api, request in
                .text(try await api.metrics(namesRows: request.access != .probePort))
            },
            .get(
                "/openapi.json",
                role: .read,
                summary: "Returns this OpenAPI document.",
                parameters: nil,
                returns: .json(["openapi": .text, "paths": [:]])
            ) { api, _ in
                .json(OpenAPI.document(version: api.server().version))
            },
        ]

    private static let delivery: Schema = [
        "region": .region, "failed": [:], "blockedMs?": .integer,
        "failure?": ["reason": .text, "message": .text, "first": .count, "last": .count],
    ]
    private static let regionStatus: Schema =
        .queue + [
            "oldestMs": .integer, "needsResync": .flag, "pauseReason": .text, "replay": .replaySettings,
            "hasAddress?": .flag,
            "delivery?": delivery, "limitUse?": .number, "deadLetterSpace?": .text,
        ]
    private static let diskDelay: Schema = [
        "pendingMs": .integer, "slowOperations": .count, "slowMs": .integer, "calmMs": .integer,
    ]
    private static let statusSchema: Schema = [
        "member": .text, "mode": .choice(["local", "replicated"]), "version": .text, "appliedIndex": .count,
        "lastIndex?": .count,
        "log?": [
            "endpoints": .list(.text), "prefix": .text, "failure?": .text, "writeFailure?": .text,
            "members": .list([
                "endpoint": .text, "failingMs": .integer, "failure?": .text, "syncMs?": .integer,
                "space?": ["sizeBytes": .count, "usedBytes": .count, "quotaBytes": .count],
            ]),
        ],
        "leader?": .text, "epoch?": .count,
        "actingPrimary?": .region, "configuration?": .configuration, "awaitsPrimary?": .flag,
        "backlog?": .count, "pendingFailover?": .count,
        "skippedSuccessors?": .list(.region),
        "replicas": .list([
            "member": .text, "address?": .text, "syncedIndex": .count, "lag": .count, "silentMs": .integer,
            "disk?": ["freeBytes": .count, "totalBytes": .count, "reserveBytes": .count, "isWaiting": .flag],
            "isObserved": .flag, "pendingMs?": .integer, "diskDelay?": diskDelay, "clockErrorMs?": .integer,
            "snapshotFailure?": .text, "otherUrls?": .list(.region),
            "contact?": ["failure?": .text, "failures": .count, "obstacle?": .text],
        ]),
        "disk?": ["freeBytes": .count, "totalBytes": .count], "diskDelay": diskDelay,
        "regions": .list(regionStatus), "needsCredentials": .flag, "exposure?": .text, "credentialsProblem?": .text,
        "configurationProblem?": .text, "certificates": .list(["path": .text, "validMs": .integer]),
        "declarationProblem?": .text, "totalLimitUse?": .number, "refusal?": ["code": .text, "message": .text],
        "commandVersion?": .count, "notices?": .list(.text),
    ]
}
