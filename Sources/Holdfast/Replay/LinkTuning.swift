internal import ReplayFormat

/// Decides how much one region's replay has in flight: the batch size, the compression, and the window of batches.
///
/// ``CongestionControl`` protects a receiver that fails. This type fills the link to one that works. Whatever it adds to a plain
/// batch of the default size is withdrawn after any failure, and only a plain batch can count an attempt against an entry.
///
/// This value reads no clock: the caller passes the time, in milliseconds from any starting point.
struct LinkTuning: Sendable {
    /// A batch that was sent.
    struct Sent: Sendable {
        var entries: Int
        /// See ``LinkTuning/size(entries:bytes:)``.
        var size: Int
        var isGrown: Bool
        var options: SendOptions

        /// Whether a receiver that announces nothing, and takes only batches of the default size, would get it too.
        var isPlain: Bool { !isGrown && !options.isCompressed && options.after == nil }
    }

    /// The result of the binary search for the receiver's body limit.
    private struct Ceiling: Sendable {
        var accepted: Int
        var refused: Int
        var expiry: Int64

        /// The search ends when it can gain less than an eighth.
        var size: Int { refused - accepted > refused / 8 ? (accepted + refused) / 2 : accepted }
    }

    private(set) var growth = BatchGrowth(from: Int(ReplaySettings.standard.batchEntriesMax))
    /// The most batches in flight now.
    private(set) var window = 1
    /// The duration of the last successful send.
    private var responseMilliseconds: Int64 = 0
    private var acceptsZstd = false
    private var ceiling: Ceiling?
    private var compression = Cooldown()
    private var pipelining = Cooldown()
    /// The number of pipelined batches that were applied since one was declined.
    private var pipelinedInRow = 0
    private var stream = (name: "", through: UInt64.max)

    static let windowMax = 16
    /// What an entry adds to a body besides its key and value, in proportion to those in base64.
    private static let entryOverhead = 128
    /// A smaller batch fits into one packet anyway.
    private static let compressedSizeMin = 1024
    /// An operator may raise the receiver's body limit.
    private static let ceilingMilliseconds: Int64 = 600_000

    /// A measure of a batch that is proportional to the length of its uncompressed body.
    static func size(entries: Int, bytes: Int) -> Int { bytes + entries * entryOverhead }

    /// The time between two batches that are not full, so that the window covers a round trip evenly.
    ///
    /// Its minimum keeps a receiver that responds at once from getting a transaction for each write.
    var spacingMilliseconds: Int64 { max(5, responseMilliseconds / Int64(window)) }

    /// The largest size that the receiver's body limit allows; nil if none is known.
    func sizeMax(at now: Int64) -> Int? { ceiling.flatMap { now < $0.expiry ? $0.size : nil } }

    /// Chooses the options of a batch.
    ///
    /// `after`: The last position of the preceding batch, if that is in flight.
    /// `isPlain`: Whether the batch must not be compressed.
    mutating func sending(_ entries: QueueEntries, after: UInt64?, isGrown: Bool, isPlain: Bool, at now: Int64) -> Sent
    {
        // A position that is sent again may hold another write, for example after a restore. What the receiver has applied
        // of the old stream then says nothing about the new one.
        if entries.firstPosition <= stream.through {
            stream.name = (0..<2).map { _ in String(UInt64.random(in: 1 << 60 ... .max), radix: 16) }.joined()
            window = 1
        }
        stream.through = entries.lastPosition
        let size = Self.size(entries: entries.count, bytes: entries.rawBytes)
        // Compress a pipelined batch even if it is small. If the receiver is rolled back to a version that ignores the
        // order, it then cannot decode the batch either.
        let isWanted = !isPlain && (size >= Self.compressedSizeMin || after != nil)
        let isCompressed = isWanted && acceptsZstd && compression.isOver(at: now)
        let options = SendOptions(stream: stream.name, after: after, isCompressed: isCompressed)
        return Sent(entries: entries.count, size: size, isGrown: isGrown, options: options)
    }

    /// Notes a delivered batch, and what the receiver has announced in its response.
    mutating func succeeded(
        _ sent: Sent,
        _ features: ReceiverFeatures,
        after milliseconds: Int64,
        timeout: UInt32,
        at now: Int64
    ) {
        (acceptsZstd, responseMilliseconds) = (features.acceptsZstd, milliseconds)
        if let known = ceiling { ceiling?.accepted = max(known.accepted, min(sent.size, known.refused - 1)) }
        if sent.options.isCompressed { compression.reset() }
        if sent.options.after != nil { pipelinedInRow += 1 }
        if pipelinedInRow >= 4 * Self.windowMax { pipelining.reset() }
        let timely = min(BatchGrowth.timelyMilliseconds, Int64(timeout) / 4)
        // A pipelined batch also waits for its predecessors, so a late response reduces the window first.
        if milliseconds <= timely || sent.options.after == nil {
            growth.succeeded(sent.entries, after: milliseconds, timely: timely, at: now)
        }
        let isSuspended = !pipelining.isOver(at: now) || features.acceptsZstd && !compression.isOver(at: now)
        window = max(1, min(window + (milliseconds <= timely ? 1 : -1), features.window, Self.windowMax))
        if isSuspended { window = 1 }
    }

    /// Notes the first batch of a pipeline that was not delivered.
    mutating func failed(_ sent: Sent, _ outcome: ReplaySend.Outcome, after milliseconds: Int64, at now: Int64) {
        (acceptsZstd, window) = (false, 1)
        switch outcome {
        case .declined(let declined):
            switch declined.reason {
            case .size:
                let accepted = ceiling.flatMap { now < $0.expiry && $0.accepted < sent.size ? $0.accepted : nil } ?? 0
                ceiling = Ceiling(accepted: accepted, refused: sent.size, expiry: now + Self.ceilingMilliseconds)
            case .encoding: compression.begin(afterFailureOf: milliseconds, at: now)
            case .order:
                pipelinedInRow = 0
                pipelining.begin(afterFailureOf: milliseconds, at: now)
            }
        case .refused:
            // The entry is at fault, so the larger batches that held it say nothing about the receiver's limit.
            if sent.entries == 1 { ceiling = nil }
            if sent.options.isCompressed { compression.begin(afterFailureOf: milliseconds, at: now) }
            if sent.isGrown { growth.failed(sent.entries, after: milliseconds, at: now) }
        case .unavailable(let unavailable):
            if sent.isGrown, !unavailable.isUnreachable { growth.failed(sent.entries, after: milliseconds, at: now) }
        case .delivered, .misdirected, .interrupted, .givenBack: break
        }
    }
}

extension QueueEntries {
    /// The first entries whose ``LinkTuning/size(entries:bytes:)`` is at most `size`, but at least one.
    func prefix(size: Int) -> QueueEntries {
        var (fitting, excess) = (Swift.min(1, count), count + 1)
        while excess - fitting > 1 {
            let middle = (fitting + excess) / 2
            let fits = LinkTuning.size(entries: middle, bytes: prefix(middle).rawBytes) <= size
            if fits { fitting = middle } else { excess = middle }
        }
        return prefix(fitting)
    }
}
