internal import HoldfastCore
internal import HoldfastTextFormats
internal import RaftApply

extension Route {
    /// The routes that only replicas have; a local node refuses them.
    static let replicas: [Route] = [
        .get(
            "/digest",
            role: .read,
            summary: "Shows the digest of a replica's state.",
            parameters: [
                Parameter(
                    "index",
                    .count,
                    "An index at which /check-digest has stored a digest; waits until it is applied."
                )
            ],
            returns: .json(digest)
        ) { api, request in
            let backend = try api.backend.requireReplica(for: request)
            if let index = try request.query.number("index") { return try await backend.digest(at: index) }
            let (position, digest) = try await backend.replica.stateMachine.digest()
            return backend.response(digest, at: position.index)
        },
        .post(
            "/check-digest",
            role: .operate,
            summary: "Makes every replica store its digest at one index.",
            parameters: [.epoch],
            returns: .json(digest)
        ) { api, request in
            let backend = try await api.replica(for: request)
            return try await backend.digest(at: try await backend.controller.checkDigest())
        },
        .post(
            "/raise-version",
            role: .operate,
            summary: "Completes an upgrade without waiting for absent replicas.",
            parameters: [.epoch],
            returns: .empty
        ) { api, request in
            try await api.replica(for: request).controller.raiseVersion()
            return APIResponse(status: 204)
        },
        .post(
            "/snapshot",
            role: .operate,
            summary: "Publishes a snapshot of this replica.",
            parameters: [.epoch],
            returns: .empty
        ) { api, request in
            let backend = try await api.replica(for: request)
            try await backend.cluster.publishSnapshot(of: backend.replica)
            return APIResponse(status: 204)
        },
        .get(
            "/snapshots/{name}",
            role: .read,
            summary: "Downloads a snapshot.",
            parameters: nil,
            returns: .other(type: "application/octet-stream")
        ) { api, request in
            let name = String(request.path.dropFirst("/snapshots/".count))
            guard !name.isEmpty, !name.contains("/"), !name.hasPrefix(".") else {
                throw BadRequest("'\(name)' is not the name of a snapshot.")
            }
            let path = try api.backend.requireReplica(for: request).cluster.path(ofSnapshot: name)
            guard let response = try? APIResponse.file(at: path) else {
                throw BadRequest("This replica has no snapshot '\(name)'.", 404, "notFound")
            }
            return response
        },
    ]

    private static let digest: Schema = ["member": .text, "index": .count, "digest": .text]
}

extension NodeAPI {
    fileprivate func replica(for request: APIRequest) async throws -> ReplicaBackend {
        try await checkEpoch(request)
        return try backend.requireReplica(for: request)
    }
}

extension ReplicaBackend {
    /// Responds with the state digest that was stored at a log index, after waiting for this replica to apply it.
    fileprivate func digest(at index: UInt64) async throws -> APIResponse {
        try await replica.wait(for: .index(index))
        guard let digest = try await replica.stateMachine.storedDigests()[index] else {
            throw BadRequest("No digest is stored for index \(index). POST /check-digest stores one.")
        }
        return response(digest, at: index)
    }

    fileprivate func response(_ digest: String, at index: UInt64) -> APIResponse {
        .json((["member": name, "index": index, "digest": digest] as JSONFields).json)
    }
}
