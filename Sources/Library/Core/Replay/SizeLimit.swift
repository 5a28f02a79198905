/// The size of the batches that a receiver accepts, learned from refusals that do not name their cause.
///
/// A firewall denies a large body with the same status as an expired token, and a rate limiter responds with 429 whether
/// it counts requests or entries. So only a *trial* can tell whether the size matters: a batch that is larger than any
/// that was accepted. If a trial is refused, the batches fall back to the accepted size, and the next trial comes twice
/// as late. If the accepted size is refused for good, it is forgotten, and each retry is half as large.
///
/// Sizes are in the unit of ``size(entries:bytes:)``.
struct SizeLimit: Sendable {
    /// The largest size that was accepted; 0 if that is unknown.
    private var accepted = 0
    /// The last size that was refused; nil if there was none.
    private var refused: Int?
    /// The mean size of the entries in the last accepted batch.
    private var entrySize = entryOverhead
    /// The number of deliveries that will follow the next failed trial before another one.
    private var delay = 1
    /// The number of deliveries that are left before the next trial.
    private var remaining = 0

    /// The JSON overhead of an entry, scaled to the unit of raw key and value bytes before base64 encoding.
    static let entryOverhead = 128
    private static let delayMax = 1024

    /// The size of a batch, which is roughly proportional to the length of its uncompressed request body.
    static func size(entries: Int, bytes: Int) -> Int { bytes + entries * entryOverhead }

    /// The largest size to send; nil if there is no limit.
    var sizeMax: Int? {
        guard let refused else { return nil }
        guard accepted > 0 else { return refused / 2 }
        guard remaining == 0 else { return accepted }
        // A trial that failed only once has probably just met a limit on requests, so do not bisect yet. Nor does that
        // help unless it adds a whole entry.
        let gap = refused - accepted
        return delay >= 4 && gap >= max(2 * entrySize, refused / 8) ? accepted + gap / 2 : 2 * accepted
    }

    func isTrial(_ size: Int) -> Bool { size > accepted }

    /// Records a refusal that waiting does not explain.
    ///
    /// `fallback`: The size of the next batches, if the usual one is too large.
    mutating func refused(_ size: Int, fallback: Int? = nil) {
        // A single entry cannot fall back, and its retries are not further trials.
        if accepted > 0, isTrial(size) && remaining == 0 || fallback != nil {
            remaining = delay
            delay = min(Self.delayMax, 2 * delay)
        }
        accepted = fallback ?? (isTrial(size) ? accepted : 0)
        refused = size
    }

    mutating func delivered(entries: Int, bytes: Int) {
        let size = Self.size(entries: entries, bytes: bytes)
        entrySize = (size + entries - 1) / entries
        if accepted > 0, isTrial(size) {
            delay = max(1, delay / 2)
            remaining = 0
        }
        // Until something is refused, a small batch only shows that the queue was short, so do not fall back to its size.
        accepted = max(accepted, size, refused == nil ? Int(CongestionControl.batchAtFirst) * entrySize : 0)
        remaining = max(0, remaining - 1)
    }
}
