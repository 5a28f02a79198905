private import HoldfastPlatform
private import HoldfastTextFormats
private import HoldfastZstd
internal import RegionFailover
public import ReplayFormat
internal import ReplayStore

/// Receives the requests of `HTTPSink`: it decompresses and decodes each batch, and keeps the batches in order.
///
/// It announces support for compression and pipelining, so that the sender can use the full bandwidth of a high-latency
/// link. Create one per process, and call it from your route, with any HTTP server:
///
/// ```swift
/// let caller = Caller(authorization: authorization, expecting: token)
/// let response = try await receiver.receiveOnce(headers: headers, body: body, from: caller) { batch in
///     try await batch.apply(recordingIn: ledger) { new in try await store(new) }
/// }
/// // Respond with response.status, response.headers and response.body.
/// ```
///
/// The order also holds across restarts, and with several processes behind a load balancer: a process refuses a batch
/// whose predecessor it has not applied itself, and the sender then sends one batch at a time. See
/// `Documentation/Receivers.md`.
///
/// The receiver holds an early batch until its stream has made no progress for 2 seconds, and for no more than 20
/// seconds in all. By default it holds at most 64 MiB of bodies, and decompresses a body to at most 32 MiB. It
/// remembers 1,024 streams. It applies one batch at a time; a batch or a probe that has waited 5 seconds for its turn
/// gets 503.
public final class BatchReceiver: Sendable {
    /// The HTTP response to a batch.
    public struct Response: Sendable, Hashable {
        /// The status, which is 200 if the batch was applied.
        ///
        /// Otherwise nothing was applied: 400 for a malformed request, 401 without the token, 413 for a body that is
        /// too large, 415 for an unknown encoding, 425 for a batch whose predecessor has not been applied, and 503 while
        /// another batch is being applied.
        public let status: Int
        /// The receipt, and the headers that announce compression and pipelining to the sender.
        public let headers: [String: String]
        /// Why the batch was not applied, as plain text; empty if it was.
        public let body: String
    }

    private struct Refusal: Error {
        var status: Int
        var reason: String
    }

    private let headers: [String: String]
    private let bodyBytesMax: Int
    let reorderBuffer: ReorderBuffer

    /// Keeps a request that has stalled from finishing after its own retry and the batches that follow.
    private let turn = AsyncSemaphore(1)

    private static let streamBytesMax = 64
    private static let turnMilliseconds: Int64 = 5000

    /// Creates a receiver.
    ///
    /// - Parameters:
    ///   - window: The maximum number of batches that a sender may have in flight; 1 turns pipelining off.
    ///   - bodyBytesMax: The maximum size of a body after decompression. Apply the same limit in your HTTP server.
    ///   - heldBytesMax: The maximum total size of the bodies that are waiting for their predecessors.
    public convenience init(window: Int = 16, bodyBytesMax: Int = 32 << 20, heldBytesMax: Int = 64 << 20) {
        self.init(
            window: window,
            bodyBytesMax: bodyBytesMax,
            ReorderBuffer(heldBytesMax: heldBytesMax, time: SystemTime())
        )
    }

    init(window: Int, bodyBytesMax: Int, _ reorderBuffer: ReorderBuffer) {
        headers = [DeliveryHeader.acceptEncoding: "zstd", DeliveryHeader.window: "\(max(1, window))"]
        (self.bodyBytesMax, self.reorderBuffer) = (max(0, bodyBytesMax), reorderBuffer)
    }

    /// Handles one request, so that each write is applied once, and the sender learns of a restore.
    ///
    /// - Parameters:
    ///   - headers: The names and values of the request's headers; the case of the names does not matter.
    ///   - body: The body as it has arrived.
    ///   - caller: The result of checking the request's token.
    ///   - rejectsOlderEpochs: Whether applying a batch throws `staleEpoch` if a sender with a higher epoch has written.
    ///   - commit: Calls one of the batch's `apply` methods, and commits. It is also called for a probe.
    /// - Returns: The response to send.
    /// - Throws: The error of `commit`. Respond with 503 if the batch is not at fault, and otherwise with 400, 409 or
    ///   422.
    public func receiveOnce(
        headers: some Sequence<(String, String)>,
        body: some Sequence<UInt8>,
        from caller: Caller,
        rejectsOlderEpochs: Bool = false,
        _ commit: (_ batch: ReceivedBatch) async throws -> Void
    ) async rethrows -> Response {
        let fields = Self.fields(headers)
        let confirmed = fields[DeliveryHeader.confirmed.lowercased()].flatMap(WriteIdentity.init(text:))
        let epoch = fields[DeliveryHeader.epoch.lowercased()].flatMap { UInt64($0) }
        return try await respond(fields, Array(body), from: caller) { entries in
            let result = Lock<ReceivedBatch.Report?>(nil)
            try await commit(
                ReceivedBatch(
                    entries.map(\.write),
                    confirmed: confirmed,
                    epoch: epoch,
                    rejectsOlderEpochs: rejectsOlderEpochs
                ) {
                    report in result.withLock { $0 = report }
                }
            )
            guard let report = result.withLock({ $0 }) else {
                return .failure(Refusal(status: 503, reason: "The receiver has not called 'apply' of the batch."))
            }
            var findings: [String: String] = [:]
            findings[DeliveryHeader.missing] = report.isMissing ? confirmed?.text : nil
            findings[DeliveryHeader.epoch] = report.epoch.map { "\($0)" }
            return .success(findings)
        }
    }

    /// Handles one request, and passes its entries to `apply` once all earlier entries of their queue are applied.
    ///
    /// Unlike ``receiveOnce(headers:body:from:rejectsOlderEpochs:_:)``, this neither deduplicates nor notices a restore.
    ///
    /// - Parameters:
    ///   - headers: The names and values of the request's headers; the case of the names does not matter.
    ///   - body: The body as it has arrived.
    ///   - caller: The result of checking the request's token.
    ///   - apply: Stores the entries durably. A batch can be redelivered, so deduplicate the writes. It is not called
    ///     for a probe, which has no entries.
    /// - Returns: The response to send.
    /// - Throws: The error of `apply`. Respond with 503 if the batch is not at fault, and otherwise with 400, 409 or
    ///   422.
    public func receive(
        headers: some Sequence<(String, String)>,
        body: some Sequence<UInt8>,
        from caller: Caller,
        apply: (_ entries: [QueueEntry]) async throws -> Void
    ) async rethrows -> Response {
        try await respond(Self.fields(headers), Array(body), from: caller) { entries in
            if !entries.isEmpty { try await apply(entries) }
            return .success([:])
        }
    }

    private static func fields(_ headers: some Sequence<(String, String)>) -> [String: String] {
        Dictionary(headers.map { ($0.lowercased(), $1.trimmingWhitespace) }) { "\($0), \($1)" }
    }

    /// Passes the request's entries to `apply` in their turn; that returns further headers of the response.
    private func respond(
        _ fields: [String: String],
        _ body: [UInt8],
        from caller: Caller,
        apply: ([QueueEntry]) async throws -> Result<[String: String], Refusal>
    ) async rethrows -> Response {
        if let reason = caller.refusal { return response(Refusal(status: 401, reason: reason)) }
        let stream = fields[DeliveryHeader.stream.lowercased()]
        let (entries, region): ([QueueEntry], RegionID?)
        do throws(Refusal) {
            (entries, region) = try await admit(body, of: stream, fields)
        } catch {
            return response(error)
        }
        var applied: UInt64?
        let running = entries.isEmpty ? nil : stream
        if let running { reorderBuffer.beginBatch(of: running) }
        defer { if let running { reorderBuffer.endBatch(of: running, through: applied) } }
        guard await takeTurn() else {
            return response(Refusal(status: 503, reason: "The receiver has been busy with another batch for 5 s."))
        }
        defer { turn.release() }
        switch try await apply(entries) {
        case .failure(let refusal): return response(refusal)
        case .success(let findings):
            applied = entries.last?.position
            var headers = headers.merging(findings) { $1 }
            if let applied, let region { headers[DeliveryHeader.applied] = "\(region)/\(applied)" }
            return Response(status: 200, headers: headers, body: "")
        }
    }

    private func response(_ refusal: Refusal) -> Response {
        Response(status: refusal.status, headers: headers, body: "\(refusal.reason)\n")
    }

    private func takeTurn() async -> Bool {
        if turn.acquireIfFree() { return true }
        // The turn can come just as the time is up, in which case the result of `run` does not show it.
        let isTaken = Lock(false)
        _ = try? await reorderBuffer.time.run(within: Self.turnMilliseconds) { [turn] in
            try await turn.acquire()
            isTaken.withLock { $0 = true }
        }
        return isTaken.withLock { $0 }
    }

    /// Validates the request, waits until the preceding batch has been applied, and returns the entries and their region.
    ///
    /// It decodes only after the wait, because a compressed body takes less memory to hold.
    private func admit(_ body: [UInt8], of stream: String?, _ fields: [String: String]) async throws(Refusal)
        -> (entries: [QueueEntry], region: RegionID?)
    {
        let coding = fields[DeliveryHeader.contentEncoding.lowercased()]?.lowercased() ?? "identity"
        guard coding == "identity" || coding == "zstd" else {
            throw Refusal(status: 415, reason: "The content coding is unknown. Send zstd, or no coding.")
        }
        guard body.count <= bodyBytesMax else { throw tooLarge }
        guard stream?.utf8.count ?? 0 <= Self.streamBytesMax else {
            throw Refusal(status: 400, reason: "\(DeliveryHeader.stream) has more than \(Self.streamBytesMax) bytes.")
        }
        if let after = fields[DeliveryHeader.after.lowercased()] {
            guard let stream, let position = UInt64(after) else {
                throw Refusal(
                    status: 400,
                    reason: "\(DeliveryHeader.after) needs a position and \(DeliveryHeader.stream)."
                )
            }
            guard await reorderBuffer.wait(for: position, of: stream, bytes: body.count) else {
                throw Refusal(
                    status: 425,
                    reason: "This process has not applied position \(position). Send the earlier entries first."
                )
            }
        }
        let lines = coding == "zstd" ? try decompress(body) : body
        do throws(HoldfastError) {
            return try [QueueEntry].decode(jsonLines: lines)
        } catch {
            throw Refusal(status: 400, reason: error.message)
        }
    }

    private func decompress(_ body: [UInt8]) throws(Refusal) -> [UInt8] {
        do throws(ContentCoding.Fault) {
            return try ContentCoding.decode(body, bytesMax: bodyBytesMax)
        } catch {
            guard case .malformed(let reason) = error else { throw tooLarge }
            throw Refusal(status: 400, reason: "The body is not valid zstd: \(reason). Send it again.")
        }
    }

    private var tooLarge: Refusal {
        Refusal(status: 413, reason: "The body has more than \(bodyBytesMax) bytes when decoded. Send fewer entries.")
    }
}
