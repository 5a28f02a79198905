internal import HoldfastCore
private import HoldfastPlatform
internal import HoldfastServerCore
internal import HoldfastTextFormats
internal import RaftApply

extension Route {
    /// The routes that do the same as `holdfast dlq`.
    static let deadLetters: [Route] = [
        .get(
            "/dlq",
            role: .read,
            summary: "Lists dead letters in order, up to about a megabyte.",
            parameters: [
                .region, .from, .max,
                Parameter(
                    "values",
                    .choice(ValueForm.allCases.map(\.rawValue)),
                    "How values are encoded in the response."
                ),
            ]
                + selection + [.consistency, .format],
            returns: .list(.entry + ["cause": .text, "attempts": .count, "parkedAtMs": .integer, "reason": .text])
        ) { api, request in
            let (letters, query) = (try DeadLetterRequest(api, request), request.query)
            let store = try await api.backend.store(try query.consistency())
            return try await letters.list(from: store)
        },
        .post(
            "/dlq/retry",
            role: .operate,
            summary: "Requeues dead letters. Fails if the queue has writes to the same keys that are newer, or may be.",
            parameters: [.region] + selection + [
                Parameter("dropReplaced", .flag, "Discard the dead letters whose key certainly has a newer write."),
                Parameter("force", .flag, "Retry dead letters even if their key has a newer write."), .epoch,
            ],
            returns: .json([
                "region": .region, "retried": .count, "dropped?": .count, "undecided?": .count, "orderWarning?": .text,
                "dead": .count,
            ])
        ) { api, request in .json(try await DeadLetterRequest(api, request).retry()) },
        .post(
            "/dlq/drop",
            role: .operate,
            summary: "Discards dead letters.",
            parameters: [.region] + selection + [.epoch],
            returns: .json(["region": .region, "dropped": .count, "dead": .count])
        ) { api, request in .json(try await DeadLetterRequest(api, request).drop()) },
    ]

    private static let selection: [Parameter] = [
        Parameter("position", .count, "Selects the dead letter at this position.").repeatable, .key,
        Parameter("all", .flag, "Selects all dead letters."),
    ]
}

/// A request about the dead letters of one region.
private struct DeadLetterRequest {
    private let api: NodeAPI
    private let request: APIRequest
    private let region: RegionID
    private let selection: DeadLetterSelection
    /// Whether the request selects dead letters explicitly, by position, by key or with `all=true`.
    private let hasSelection: Bool

    private var query: Query { request.query }

    init(_ api: NodeAPI, _ request: APIRequest) throws {
        let query = request.query
        (self.api, self.request, region) = (api, request, try query.region())
        let positions = try query.numbers("position")
        let isAll = try query.flag("all")
        guard (positions.isEmpty ? 0 : 1) + (query["key"] == nil ? 0 : 1) + (isAll ? 1 : 0) <= 1 else {
            throw BadRequest("Give only one of 'position', 'key' and 'all=true'.")
        }
        selection = try query.key().map { .key($0) } ?? (positions.isEmpty ? .all : .positions(Set(positions)))
        hasSelection = isAll || selection != .all
    }

    func list(from store: ReplayStore) async throws -> APIResponse {
        let (most, form) = (Int(clamping: try query.number("max") ?? 256), try query.valueForm())
        let mustFind = try query.number("from") ?? 0 == 0 && most > 0
        let isSearch = if case .all = selection { false } else { true }
        return try await api.list(for: request, rowsMax: most, isSearch: isSearch) { position, listing in
            var (bytes, next): (Int, UInt64?) = (0, nil)
            try await store.eachDeadLetter(region, from: position) { letter in
                guard !listing.isFull else { return false }
                if selection.matches(letter.position, letter.write) {
                    let size = form.carriesBytes ? letter.write.rawBytes : letter.write.key.count
                    listing.add(letter.json(form), bytes: size)
                }
                bytes += letter.write.rawBytes + 256
                if bytes >= StoreView.readBytesMax { next = letter.position + 1 }
                return next == nil
            }
            if next == nil, listing.rows.isEmpty, mustFind { try checkFound([]) }
            return next
        }
    }

    func retry() async throws -> JSON {
        let (drops, isForced) = (try query.flag("dropReplaced"), try query.flag("force"))
        guard !drops || !isForced else { throw BadRequest("Give only one of 'dropReplaced' and 'force'.") }
        let (store, target, context) = (try await checkedStore(), try api.backend.requireTarget(), try query.context())
        let retry = GuardedRetry(region, selection, OrderPolicy(dropReplaced: drops, force: isForced))
        let outcome = try await retry.run(store) { (command) async throws(HoldfastError) in
            try await target.perform(command, if: context)
        }
        switch outcome {
        case .done(let result):
            return try await response(JSONFields([("retried", result.retried.json)] + result.jsonFields), store)
        case .refused(let refusal): throw BadRequest(refusal.message(region), 409, refusal.code)
        }
    }

    func drop() async throws -> JSON {
        let store = try await checkedStore()
        let dropped = try await api.perform(.dropDead(region, selection, below: .max), request).processed.count
        return try await response(["dropped": dropped], store)
    }

    private func response(_ counts: JSONFields, _ store: ReplayStore) async throws -> JSON {
        .object([("region", region.json)] + counts.all + [("dead", try await store.statistics(of: region).dead.json)])
    }

    /// Returns the store after checking the request's epoch and its selection of dead letters.
    ///
    /// Throws if the request has no explicit selection, or selects a position at which there is no dead letter.
    private func checkedStore() async throws -> ReplayStore {
        // Report a stale epoch before any other error. The commands check it again inside their transactions.
        try await api.checkEpoch(request)
        guard hasSelection else {
            throw BadRequest("Select dead letters with 'position' (can be repeated), 'key' or 'all=true'.")
        }
        let store = try await api.backend.store()
        if case .positions = selection { try checkFound(try await store.deadPositions(region, selection)) }
        return store
    }

    private func checkFound(_ found: Set<UInt64>) throws {
        guard case .positions(let positions) = selection, let missing = positions.subtracting(found).min() else {
            return
        }
        throw BadRequest(
            "Region '\(region)' has no dead letter at position \(missing). Nothing was changed.",
            404,
            "notFound"
        )
    }
}
