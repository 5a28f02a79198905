private import HoldfastTextFormats
private import HoldfastZstd
public import ReplayFormat
internal import ReplayStore

/// Receives the requests of `HTTPSink`: it decompresses and decodes each batch, and keeps the batches in order.
///
/// It announces support for compression and pipelining, so that the sender can use the full bandwidth of a high-latency
/// link. Create one per process, and call it from your route, with any HTTP server:
///
/// ```swift
/// let response = try await receiver.receive(headers: headers, body: body) { entries in
///     try await store(entries.map(\.write))  // Deduplicate and commit them, for example with AppliedTable.
/// }
/// // Respond with response.status, response.headers and response.body.
/// ```
///
/// The order also holds across restarts, and with several processes behind a load balancer: a process refuses a batch
/// whose predecessor it has not applied itself, and the sender then sends one batch at a time. See
/// `Documentation/DeliveryProtocol.md`.
///
/// The receiver holds an early batch until its stream has made no progress for 2 seconds, and for no more than 20
/// seconds in all. By default it holds at most 64 MiB of bodies, and decompresses a body to at most 32 MiB. It
/// remembers 1,024 streams.
public final class BatchReceiver: Sendable {
    /// The HTTP response to a batch.
    public struct Response: Sendable, Hashable {
        /// The status, which is 200 if the batch was applied.
        ///
        /// Otherwise nothing was applied: 400 for a malformed request, 413 for a body that is too large,
        /// 415 for an unknown encoding, and 425 for a batch whose predecessor has not been applied.
        public let status: Int
        /// The headers that announce compression and pipelining to the sender.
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

    private static let streamBytesMax = 64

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

    /// Handles one request, and passes its entries to `apply` once all earlier entries of their queue are applied.
    ///
    /// - Parameters:
    ///   - headers: The names and values of the request's headers; the case of the names does not matter.
    ///   - body: The body as it has arrived.
    ///   - apply: Stores the entries durably. A batch can be redelivered, even while its first copy is being applied,
    ///     so deduplicate the writes, for example with ``AppliedTable``. It is not called for a probe, which has no
    ///     entries.
    /// - Returns: The response to send.
    /// - Throws: The error of `apply`. Respond with 503 if the batch is not at fault, and otherwise with 400, 409 or
    ///   422.
    public func receive(
        headers: some Sequence<(String, String)>,
        body: some Sequence<UInt8>,
        apply: (_ entries: [QueueEntry]) async throws -> Void
    ) async rethrows -> Response {
        let fields = Dictionary(headers.map { ($0.lowercased(), $1.trimmingWhitespace) }) { "\($0), \($1)" }
        let stream = fields[DeliveryHeader.stream.lowercased()]
        let entries: [QueueEntry]
        do throws(Refusal) {
            entries = try await admit(Array(body), of: stream, fields)
        } catch {
            return Response(status: error.status, headers: self.headers, body: "\(error.reason)\n")
        }
        if let last = entries.last {
            var applied: UInt64?
            if let stream { reorderBuffer.beginBatch(of: stream) }
            defer { if let stream { reorderBuffer.endBatch(of: stream, through: applied) } }
            try await apply(entries)
            applied = last.position
        }
        return Response(status: 200, headers: self.headers, body: "")
    }

    /// Validates the request, waits until the preceding batch has been applied, and returns the decoded entries.
    ///
    /// It decodes only after the wait, because a compressed body takes less memory to hold.
    private func admit(_ body: [UInt8], of stream: String?, _ fields: [String: String]) async throws(Refusal)
        -> [QueueEntry]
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
            return try [QueueEntry](jsonLines: lines)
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
