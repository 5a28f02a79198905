internal import ReplayFormat

/// Tunes one region's replay for throughput: the batch size, the compression, and the pipelining window.
///
/// ``CongestionControl`` protects a receiver that is failing, whereas this type fills the link to a healthy one. A
/// plain batch is one that is not grown, compressed or pipelined. Failures make the replay fall back towards plain
/// batches, and only the rejection of a plain batch counts against an entry's attempt limit.
///
/// This value reads no clock: the caller passes the time, in milliseconds from any starting point.
struct LinkTuning: Sendable {
    /// The size and the options of a batch that was sent, kept so that its outcome can be attributed to them.
    struct Sent: Sendable {
        var entries: Int
        /// The batch's payload bytes plus the overhead of its entries; see ``SizeLimit/size(entries:bytes:)``.
        var size: Int
        var isGrown: Bool
        var options: SendOptions

        /// Whether the batch is not enlarged, compressed or pipelined, so that any receiver must be able to accept it.
        var isPlain: Bool { !isGrown && !options.isCompressed && !options.hasBoundaries && options.after == nil }
    }

    /// The bounds of a binary search for the largest request body that the receiver accepts, and when they expire.
    ///
    /// A 413 names its cause, so this search needs none of the delays and trials of ``SizeLimit``.
    private struct Ceiling: Sendable {
        var accepted: Int
        var refused: Int
        var expiry: Int64

        /// The batch size to try next: the midpoint, or the accepted size once the bounds are within an eighth of each
        /// other.
        var size: Int { refused - accepted > refused / 8 ? (accepted + refused) / 2 : accepted }
    }

    private(set) var growth = BatchGrowth(from: Int(ReplaySettings.standard.batchEntriesMax))
    /// The current maximum number of batches in flight.
    private(set) var window = 1
    /// The shortest response time since the last batch that had no predecessor in flight, including that batch.
    private var roundTripMilliseconds: Int64 = 0
    /// The recent peak of the time by which responses have exceeded the round trip.
    ///
    /// It decays slowly, because otherwise every prompt response would release a burst of batches.
    private var queueingMilliseconds: Int64 = 0
    private var acceptsZstd = false
    private var acceptsBoundaries = false
    private var ceiling: Ceiling?
    private var compression = Cooldown()
    private var pipelining = Cooldown()
    /// The number of pipelined batches that the receiver has applied since it last declined one as out of order.
    private var pipelinedInRow = 0
    private var stream = (name: "", through: UInt64.max)

    static let windowMax = 16
    /// The minimum size worth compressing; a smaller batch fits into one packet anyway.
    private static let compressedSizeMin = 1024
    /// How long a discovered body limit is remembered; it expires because an operator may raise it.
    private static let ceilingMilliseconds: Int64 = 600_000

    /// The minimum wait before the next batch after one that reached the end of the queue, in milliseconds.
    ///
    /// It spreads the batches in flight evenly over one round trip. If they queue at the receiver, more of them would
    /// only lengthen that queue, so the spacing grows, and new writes collect in one batch instead. The lower bound of
    /// 5 ms keeps a very fast receiver from running one transaction per write.
    var spacingMilliseconds: Int64 { max(5, roundTripMilliseconds / Int64(window), queueingMilliseconds) }

    /// The largest batch size to send, given the receiver's limit on request bodies; nil if no limit is known.
    func sizeMax(at now: Int64) -> Int? {
        guard let ceiling, now < ceiling.expiry else { return nil }
        return ceiling.size
    }

    /// Chooses the stream and the compression of a batch that is about to be sent.
    ///
    /// `after`: The last position of the preceding batch, if that is in flight.
    /// `isPlain`: Whether the batch must not be compressed.
    mutating func prepareSend(_ entries: QueueEntries, after: UInt64?, isGrown: Bool, isPlain: Bool, at now: Int64)
        -> Sent
    {
        // Start a new stream when positions are resent. A position may now hold a different write, for example after a
        // restore, so the receiver's progress in the old stream no longer applies.
        if entries.firstPosition <= stream.through {
            stream.name = (0..<2).map { _ in String(UInt64.random(in: 1 << 60 ... .max), radix: 16) }.joined()
            window = 1
        }
        stream.through = entries.lastPosition
        let size = entries.batchSize
        // Compress a pipelined batch even if it is small. If the receiver is rolled back to a version that does not
        // enforce the order, it then fails to decode the batch, instead of applying it out of order.
        let isWanted = !isPlain && (size >= Self.compressedSizeMin || after != nil)
        let isCompressed = isWanted && acceptsZstd && compression.isOver(at: now)
        let options = SendOptions(
            stream: stream.name,
            after: after,
            isCompressed: isCompressed,
            hasBoundaries: acceptsBoundaries && !isPlain
        )
        return Sent(entries: entries.count, size: size, isGrown: isGrown, options: options)
    }

    /// Records a delivered batch, and the features that the receiver announced in its response.
    mutating func succeeded(
        _ sent: Sent,
        _ features: ReceiverFeatures,
        after milliseconds: Int64,
        timeout: UInt32,
        at now: Int64
    ) {
        (acceptsZstd, acceptsBoundaries) = (features.acceptsZstd, features.acceptsBoundaries)
        if sent.options.after == nil || milliseconds < roundTripMilliseconds { roundTripMilliseconds = milliseconds }
        queueingMilliseconds = max(milliseconds - roundTripMilliseconds, queueingMilliseconds * 7 / 8)
        if let known = ceiling { ceiling?.accepted = max(known.accepted, min(sent.size, known.refused - 1)) }
        if sent.options.isCompressed { compression.reset() }
        if sent.options.after != nil { pipelinedInRow += 1 }
        if pipelinedInRow >= 4 * Self.windowMax { pipelining.reset() }
        let timely = min(BatchGrowth.timelyMilliseconds, Int64(timeout) / 4)
        // The response time of a pipelined batch includes the wait for its predecessors. So if it is late, leave the
        // batch size alone, and reduce only the number of batches in flight.
        if milliseconds <= timely || sent.options.after == nil {
            growth.succeeded(sent.entries, after: milliseconds, timely: timely, at: now)
        }
        let isSuspended = !pipelining.isOver(at: now) || features.acceptsZstd && !compression.isOver(at: now)
        window = max(1, min(window + (milliseconds <= timely ? 1 : -1), features.window, Self.windowMax))
        if isSuspended { window = 1 }
    }

    /// Forgets the receiver's features until its next response, which may come from another server.
    mutating func renegotiate() {
        (acceptsZstd, acceptsBoundaries) = (false, false)
        window = 1
    }

    /// Records the first failed batch of a pipeline, and backs off the optimisations that may have caused it.
    mutating func recordFailure(_ sent: Sent, _ outcome: ReplaySend.Outcome, after milliseconds: Int64, at now: Int64) {
        renegotiate()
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
            // If a single entry was rejected, that entry is at fault. Forget the body limit that was inferred from the
            // larger batches that contained it.
            if sent.entries == 1 { ceiling = nil }
            if sent.options.isCompressed { compression.begin(afterFailureOf: milliseconds, at: now) }
            if sent.isGrown { growth.recordFailure(sent.entries, after: milliseconds, at: now) }
        case .unavailable(let unavailable):
            if sent.isGrown, !unavailable.isUnreachable {
                growth.recordFailure(sent.entries, after: milliseconds, at: now)
            }
            // Some firewalls deny every body that they cannot inspect.
            if sent.options.isCompressed, unavailable.isDenied {
                compression.begin(afterFailureOf: milliseconds, at: now)
            }
        case .delivered, .misdirected, .interrupted, .givenBack: break
        }
    }
}

extension QueueEntries {
    var batchSize: Int { SizeLimit.size(entries: count, bytes: rawBytes) }

    /// The longest prefix of the entries whose ``batchSize`` is at most `size`, but at least one entry.
    func prefix(size: Int) -> QueueEntries {
        guard batchSize > size else { return self }
        var (fitting, excess) = (Swift.min(1, count), count)
        while excess - fitting > 1 {
            let middle = (fitting + excess) / 2
            if prefix(middle).batchSize <= size { fitting = middle } else { excess = middle }
        }
        return prefix(fitting)
    }
}
