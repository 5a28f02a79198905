internal import HoldfastCore
private import HoldfastPlatform
internal import HoldfastTextFormats

/// The rows of a response that lists entries or dead letters.
struct Listing {
    private let rowsMax: Int
    private(set) var rows: [JSON] = []
    private var bytes = 0

    fileprivate init(rowsMax: Int) { self.rowsMax = rowsMax }

    var isFull: Bool { rows.count >= rowsMax || bytes >= APIResponse.listBytes }

    mutating func add(_ row: JSON, bytes: Int) {
        rows.append(row)
        self.bytes += bytes
    }
}

extension NodeAPI {
    /// Collects a list in steps, each of which reads a few megabytes at most.
    ///
    /// A search can read a whole queue without finding anything. So other reads get their turn between its steps, and
    /// it ends once its client has hung up.
    ///
    /// `step` reads from a position, and returns the position of the next step; nil at the end.
    func list(
        for request: APIRequest,
        rowsMax: Int,
        isSearch: Bool,
        _ step: (UInt64, inout Listing) async throws -> UInt64?
    ) async throws -> APIResponse {
        var (listing, position) = (Listing(rowsMax: rowsMax), try request.query.number("from") ?? 0)
        /// Returns the response once the list is complete.
        func advance() async throws -> APIResponse? {
            guard let next = try await step(position, &listing), !listing.isFull else {
                return try .list(listing.rows, for: request.query)
            }
            position = next
            return nil
        }
        guard isSearch else {
            return try await bulkReads.with { while true { if let response = try await advance() { return response } } }
        }
        return try await searches.with {
            while true {
                if let response = try await bulkReads.with(advance) { return response }
                guard !request.hasClientHungUp else { throw CancellationError() }
            }
        }
    }

    /// The response to `GET /batches`.
    func entries(for request: APIRequest) async throws -> APIResponse {
        let query = request.query
        let (region, store) = (try query.region(), try await backend.store(try query.consistency()))
        let most = max(1, Int(clamping: try query.number("max") ?? 256))
        let key = try query.key()
        guard try query.number("from") != nil || key != nil else {
            return try await bulkReads.with {
                // Like a replay, `readHead` records a damaged block at the head of the queue as lost, so that the
                // client can read the entries after it.
                let head = try await backend.requireTarget().readHead(
                    region,
                    from: nil,
                    entriesMax: most,
                    bytesMax: APIResponse.listBytes
                ).endingBetweenAppends
                return try .list(head.entries.map { $0.json(region, .base64) }, for: query)
            }
        }
        return try await list(for: request, rowsMax: most, isSearch: key != nil) { position, listing in
            var last: (queue: UInt32, position: UInt64)?
            store.sent.beginRead()
            defer { store.sent.endRead(last) }
            let step = try await store.entries(of: region, from: position, key: key)
            for entry in step.entries where !listing.isFull {
                last = (step.queue, entry.position)
                listing.add(entry.json(region, .base64), bytes: entry.write.rawBytes)
            }
            return step.next
        }
    }
}

extension StoreReading {
    /// Reads a part of a queue in one short transaction, and returns the entries that have `key`, if that is given.
    fileprivate func entries(of region: RegionID, from position: UInt64, key: [UInt8]?)
        async throws(HoldfastError) -> (queue: UInt32, entries: [QueueEntry], next: UInt64?)
    {
        try await read { [codec] (view) throws(HoldfastError) in
            guard let row = try view.regionRow(region) else { throw .unknownRegion(region) }
            let first = max(position, row.headPosition)
            var (entries, bytes, next): ([QueueEntry], Int, UInt64?) = ([], 0, nil)
            try view.forEachBlock(of: row.number, from: try view.blockStart(of: row.number, at: first)) {
                (block) throws(HoldfastError) in
                guard bytes < view.readBytes else {
                    next = try block.position()
                    return false
                }
                let all: [QueueEntry]
                do throws(FormatError) { all = try block.verified().entries(codec) } catch {
                    throw HoldfastError(error, in: "A block of region '\(region)'")
                }
                bytes += all.reduce(0) { $0 + $1.write.rawBytes + 64 }
                entries += all.filter { $0.position >= first && (key == nil || $0.write.key == key) }
                return true
            }
            return (row.number, entries, next)
        }
    }
}
