package import HoldfastZstd
package import RegionFailover
package import ReplayFormat
internal import Synchronization

/// An append that has been validated and encoded on the caller's task and is ready for a transaction.
///
/// The transaction only makes the checks that need the state of the store.
///
/// This is a class because the caller's task and the writer thread share it, and copying it would cost more than the
/// rest of the work.
package final class AppendCall: Sendable {
    let regions: [RegionID]
    let ifEpoch: UInt64?
    let enqueuedAt: Timestamp
    let writes: CheckedWrites
    /// The writes of this append if the store has yet to assign their identities; otherwise empty.
    let new: [NewWrite]
    /// The writes encoded as frames, each of which becomes one block of a queue.
    ///
    /// Empty if the writes have no identities yet, or if the append has one write for one region. The transaction
    /// encodes such single writes from several callers into one shared frame.
    let frames: [PreparedFrame]
    /// The write of a call with one write for one region; empty for every other call.
    ///
    /// This is the caller's array, because retaining it is cheaper than copying the write.
    let single: [OutstandingWrite]
    /// Whether the caller retries when the queue is full, in which case the attempt is not counted as a rejection.
    let waitsForCapacity: Bool
    /// The append's place among those that wait for queue capacity; nil if it is not in a wait list.
    let turn: AppendRound.Turn?
    /// What to record about the writes if they have been in a queue before; otherwise nil.
    let requeue: Requeue?
    /// Whether the append has one new write for one region, and is not in a wait list.
    let isSingle: Bool
    /// An upper bound on the bytes that the call occupies in one queue on disk.
    let storedBytesMax: Int
    let duplicateRule: DuplicateRule
    /// Whether the caller's task was cancelled, possibly before this append was staged for a transaction.
    let isCancelled = Atomic(false)

    /// The uncompressed size in bytes below which an append is quick enough to process on the caller's own thread.
    package static let inlineBytesMax = 128 << 10

    /// The writes grouped into runs of consecutive sequence numbers; empty for writes without an identity.
    var runs: [CheckedWrites.Run] { single.isEmpty ? writes.runs : [CheckedWrites.Run(single[0])] }

    /// The uncompressed size of the writes in bytes, multiplied by the number of regions.
    var bytes: Int { writes.rawBytes * regions.count }

    /// Validates the sizes and identities of the writes, and encodes the writes as frames.
    ///
    /// Pass writes without an identity in `new`, and leave `writes` empty. The transaction then assigns their
    /// identities and builds their frames.
    package init(
        _ writes: [OutstandingWrite],
        new: [NewWrite] = [],
        to regions: [RegionID],
        ifEpoch: UInt64?,
        enqueuedAt: Timestamp,
        codec: FrameCodec,
        level: Int,
        waits: Bool = false,
        turn: AppendRound.Turn? = nil,
        requeue: Requeue? = nil
    ) throws(HoldfastError) {
        precondition(writes.isEmpty || new.isEmpty, "a call has writes with identities, or without, but not both")
        self.new = new
        self.requeue = requeue
        (self.regions, self.ifEpoch, self.enqueuedAt) = (regions, ifEpoch, enqueuedAt)
        (self.waitsForCapacity, self.turn, duplicateRule) = (waits, turn, .comparedIfHeld)
        let hasOneWrite = writes.count + new.count == 1 && regions.count == 1
        isSingle = hasOneWrite && turn == nil && requeue == nil
        if new.isEmpty {
            let rawBytes = try CheckedWrites.checkSizes(writes, to: regions)
            if hasOneWrite {
                (single, frames) = (writes, [])
                self.writes = CheckedWrites(singleOf: rawBytes)
            } else {
                single = []
                frames = PreparedFrame.frames(
                    of: writes,
                    rawBytes: rawBytes,
                    enqueuedAt: enqueuedAt,
                    codec: codec,
                    level: level
                )
                self.writes = try CheckedWrites(writes, rawBytes: rawBytes, in: frames)
            }
        } else {
            (single, frames) = ([], [])
            self.writes = try CheckedWrites(new: new, to: regions)
        }
        if hasOneWrite {
            // The write shares a frame with those of other calls.
            storedBytesMax =
                PreparedFrame.blockOverhead(FrameContent.entriesMax)
                + PreparedFrame.contentBytesMax(self.writes.rawBytes)
        } else if new.isEmpty {
            storedBytesMax = Self.storedBytesMax(frames)
        } else {
            let overhead = PreparedFrame.blockOverhead(FrameContent.entriesMax)
            let framesMax = Self.framesMax(new, self.writes.rawBytes)
            storedBytesMax = new.reduce(framesMax * overhead) { $0 + PreparedFrame.contentBytesMax($1.rawBytes) }
        }
    }

    /// Creates an append from the encoded frames of a replicated log command, and validates the writes in them.
    ///
    /// The frames are stored as they are, without being compressed again.
    package init(
        _ frames: [LogFrame],
        to regions: [RegionID],
        ifEpoch: UInt64?,
        enqueuedAt: Timestamp,
        codec: FrameCodec,
        duplicateRule: DuplicateRule = .comparedIfHeld
    ) throws(HoldfastError) {
        // Check this before decompressing anything: a small command can expand to a huge size.
        guard frames.reduce(0, { $0 + $1.contentLength }) <= 2 * StoreLimits.callBytesMax else {
            throw .tooLarge(
                "A call holds at most \(StoreLimits.callBytesMax) bytes. Split it.",
                index: nil,
                limit: "callBytesMax"
            )
        }
        var prepared: [PreparedFrame] = []
        var count = 0
        for frame in frames {
            let entries = try format("A frame of a replicated append") { () throws(FormatError) in
                try frame.entries(codec)
            }
            // Check the number of writes too, since a frame of only twenty bytes can decode to 256 identical entries.
            count += entries.count
            try StoreLimits.checkCall(count, isAll: false)
            prepared.append(PreparedFrame(frame, of: entries))
        }
        writes = try CheckedWrites(prepared, to: regions)
        (self.regions, self.ifEpoch, self.enqueuedAt) = (regions, ifEpoch, enqueuedAt)
        (self.frames, new, single, waitsForCapacity, turn) = (prepared, [], [], false, nil)
        (isSingle, storedBytesMax) = (false, Self.storedBytesMax(prepared))
        self.duplicateRule = duplicateRule
        requeue = nil
    }

    /// Refuses a call that names no region, or one of them twice.
    package static func checkRegions(_ regions: [RegionID]) throws(HoldfastError) {
        guard regions.count != 1, regions.isEmpty || Set(regions).count != regions.count else { return }
        throw .invalid(field: "regions", "Specify at least one region, without duplicates. Nothing was queued.")
    }

    /// Throws if the writes exceed a size limit, or if two of them share an identity but differ in content.
    ///
    /// Use it to reject an append before the writes are compressed or sent.
    package static func check(_ writes: [OutstandingWrite], to regions: [RegionID]) throws(HoldfastError) {
        _ = try CheckedWrites(writes, to: regions)
    }

    /// The uncompressed size in bytes of the writes, excluding those whose indices are in `duplicates`.
    func rawBytes(without duplicates: [Int]) -> Int {
        if duplicates.isEmpty { return writes.rawBytes }
        if !single.isEmpty { return 0 }
        let sizes = frames.flatMap { frame in (0..<frame.count).map { frame.entries.rawBytes($0) } }
        return duplicates.reduce(writes.rawBytes) { $0 - sizes[$1] }
    }

    private static func storedBytesMax(_ frames: [PreparedFrame]) -> Int {
        // Loop by index, since an iterator would copy each frame.
        frames.indices.reduce(0) { $0 + frames[$1].storedBytesMax }
    }

    /// An upper bound on the bytes that this append can add to the data file.
    ///
    /// It excludes the copy-on-write copies of the B-tree pages that lead to the new blocks.
    func diskBytesMax(pageSize: Int) -> Int {
        let rawBytes = writes.rawBytes
        if frames.isEmpty, new.count <= 1 { return (512 + rawBytes / 64) * regions.count + rawBytes }
        let blocks = storedBytesMax + 2 * pageSize * (new.isEmpty ? frames.count : Self.framesMax(new, rawBytes))
        return (blocks + rawBytes / 64) * regions.count
    }

    /// An upper bound on the number of frames that ``PreparedFrame/frames(of:rawBytes:enqueuedAt:codec:level:)`` builds
    /// from unnumbered writes.
    private static func framesMax(_ new: [NewWrite], _ rawBytes: Int) -> Int {
        // A frame ends only when the next write does not fit, so any two successive frames exceed one frame's capacity.
        let bytes = rawBytes + 16 * new.count
        return min(new.count, 1 + new.count / FrameContent.entriesMax + 2 * bytes / FrameContent.bytesTarget)
    }
}
