#if Etcd
internal import FoundationEssentials
internal import HoldfastEtcdProtocol
internal import SwiftProtobuf

extension Cluster {
    /// Calls a unary method, with the retries of ``withFailover(for:isUrgent:_:)``.
    func call<Request: Message, Reply: Message>(
        _ method: Method<Request, Reply>,
        _ request: Request,
        for timeout: Duration? = nil,
        isUrgent: Bool = false
    ) async throws(RequestFailure) -> Reply {
        try await withFailover(for: timeout, isUrgent: isUrgent) { connection, call in
            try await connection.call(method, request, call)
        }
    }

    /// A linearizable read of one key.
    func get(_ key: Key, keysOnly: Bool = false, isUrgent: Bool = false) async throws(RequestFailure)
        -> WireRangeResponse
    {
        let request = WireRangeRequest.with {
            $0.key = Data(key.bytes)
            $0.keysOnly = keysOnly
        }
        return try await range(request, isUrgent: isUrgent)
    }

    /// A linearizable read of a range.
    func range(_ request: WireRangeRequest, isUrgent: Bool = false) async throws(RequestFailure) -> WireRangeResponse {
        let reply = try await call(.range, request, isUrgent: isUrgent)
        recordResponse(reply.header)
        return reply
    }

    /// Reads all keys of a range, one page at a time; each page is linearizable, but the pages are not one snapshot.
    ///
    /// etcd counts all keys of a request's range, whatever its limit, so the pages of a long range have a quadratic
    /// cost. To avoid that, `horizon` returns a key that is about one page after the given one.
    func forEachPage(
        of keys: KeyRange,
        limit: Int64,
        keysOnly: Bool,
        horizon: (Key) -> Key? = { _ in nil },
        _ body: ([WireKeyValue], WireResponseHeader) async throws -> Void
    ) async throws {
        var next = keys
        while true {
            let page = try await range(
                .with {
                    $0.key = Data(next.start.bytes)
                    $0.rangeEnd = Data(next.end.bytes)
                    $0.limit = limit
                    $0.keysOnly = keysOnly
                }
            )
            try await body(page.kvs, page.header)
            guard page.more || next.end != keys.end else { return }
            let last = page.kvs.last.map { Key(bytes: Array($0.key)) }
            next = KeyRange(start: last?.next ?? next.end, end: last.flatMap(horizon) ?? keys.end)
        }
    }

    /// Executes a transaction.
    func transact(_ request: WireTxnRequest, isUrgent: Bool = false) async throws(RequestFailure) -> WireTxnResponse {
        let reply = try await call(.transact, request, isUrgent: isUrgent)
        recordResponse(reply.header)
        return reply
    }
}

extension WireWatchRequest {
    /// A watch of the keys from `first` through `last`, with a range that no other watch has.
    ///
    /// `etcd grpc-proxy` merges the watches of one range. It does so even if one of them is still catching up, which
    /// then misses events. The range therefore ends with `last`, a zero byte and a random suffix.
    static func withUniqueRange(from first: Key, through last: Key, startingAt revision: Int64) -> Self {
        .with {
            $0.createRequest.key = Data(first.bytes)
            $0.createRequest.rangeEnd = Data(last.next.bytes + UUID().uuidString.utf8)
            $0.createRequest.startRevision = revision
        }
    }
}

extension WireCompare {
    /// A transaction condition that holds if `key` was created at `revision`; 0 means that the key must not exist.
    static func created(_ key: Key, at revision: Int64) -> Self {
        .with {
            $0.result = .equal
            $0.target = .create
            $0.key = Data(key.bytes)
            $0.createRevision = revision
        }
    }

    /// A transaction condition that holds if `key` was last written at `revision`; 0 means that it must not exist.
    static func modified(_ key: Key, at revision: Int64) -> Self {
        .with {
            $0.result = .equal
            $0.target = .mod
            $0.key = Data(key.bytes)
            $0.modRevision = revision
        }
    }
}

extension WireRequestOp {
    static func put(_ key: Key, _ value: [UInt8], lease: Int64 = 0) -> Self {
        .with {
            $0.requestPut.key = Data(key.bytes)
            $0.requestPut.value = Data(value)
            $0.requestPut.lease = lease
        }
    }

    static func get(_ key: Key, keysOnly: Bool = false) -> Self {
        .with {
            $0.requestRange.key = Data(key.bytes)
            $0.requestRange.keysOnly = keysOnly
        }
    }
}
#endif
