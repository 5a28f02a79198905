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

/// A summary of the validated writes of one append: their number, total size and identities.
///
/// Each write is within every limit, and writes with the same identity are equal.
struct CheckedWrites: Sendable {
    /// Adjacent writes of one append that have the same origin and incarnation, and consecutive sequence numbers.
    struct Run: Sendable {
        var origin: RegionID
        var incarnation: UInt64
        var firstSequence: UInt64
        var firstIndex: Int
        var count: Int

        var lastSequence: UInt64 { firstSequence + UInt64(count - 1) }

        /// Creates a run of `count` writes that begins with `write`, which is at `index` among the append's writes.
        init(_ write: OutstandingWrite, at index: Int = 0, count: Int = 1) {
            (origin, incarnation, firstSequence) = (write.origin, write.incarnation, write.sequence)
            (firstIndex, self.count) = (index, count)
        }

        fileprivate init(_ first: WriteIdentity) {
            (origin, incarnation, firstSequence) = (first.origin, first.incarnation, first.sequence)
            (firstIndex, count) = (0, 0)
        }
    }

    let count: Int
    /// Bytes of keys, values and clocks.
    let rawBytes: Int
    /// The writes grouped into runs of consecutive sequence numbers.
    ///
    /// Empty for writes without an identity, and for a single write, where it saves allocating an array.
    let runs: [Run]
    /// The indices of the writes that are exact copies of an earlier write in the same append.
    let repeated: [Int]

    /// Validates the writes; throws if they exceed a size limit, or if two share an identity but differ in content.
    init(_ writes: [OutstandingWrite], to regions: [RegionID]) throws(HoldfastError) {
        (count, rawBytes) = (writes.count, try Self.checkSizes(writes, to: regions))
        (runs, repeated) = try Self.findRuns(writes)
    }

    /// Creates the summary of an append with one write of `rawBytes` bytes, which the caller has already validated.
    init(singleOf rawBytes: Int) { (count, self.rawBytes, runs, repeated) = (1, rawBytes, [], []) }

    /// Verifies that no two writes of one append share an identity but differ in content.
    ///
    /// The caller must already have checked the size limits. `frames` are the same writes in encoded form. If they show
    /// one origin and incarnation with consecutive sequence numbers, the writes are not compared individually.
    init(_ writes: [OutstandingWrite], rawBytes: Int, in frames: [PreparedFrame]) throws(HoldfastError) {
        (count, self.rawBytes) = (writes.count, rawBytes)
        if let run = Self.singleRun(of: frames) {
            (runs, repeated) = ([run], [])
        } else {
            (runs, repeated) = try Self.findRuns(writes)
        }
    }

    /// Checks the size limits for writes to which the store has yet to assign identities.
    init(new writes: [NewWrite], to regions: [RegionID]) throws(HoldfastError) {
        try StoreLimits.checkCall(writes.count)
        var bytes = 0
        for (index, write) in writes.enumerated() {
            let sizes = (write.key.count, write.value.count, write.clock.count)
            if Self.areTooLarge(sizes) { throw Self.tooLargeError(sizes, at: index) }
            bytes += write.rawBytes
        }
        try Self.checkTotalSize(bytes, regionCount: regions.count)
        (count, rawBytes, runs, repeated) = (writes.count, bytes, [], [])
    }

    /// Validates the sizes and identities of writes that are already encoded as frames.
    ///
    /// The caller must already have checked the limit on the number of writes.
    init(_ frames: [PreparedFrame], to regions: [RegionID]) throws(HoldfastError) {
        guard let run = Self.singleRun(of: frames) else {
            self = try Self(frames.flatMap(\.entries.writes), to: regions)
            return
        }
        let bytes = frames.reduce(0) { $0 + $1.rawBytes }
        try Self.checkTotalSize(bytes, regionCount: regions.count)
        (count, rawBytes, runs, repeated) = (run.count, bytes, [run], [])
    }

    /// Returns one run that covers all entries, if the frames' encoded columns show that the entries have one origin
    /// and incarnation and consecutive sequence numbers; otherwise nil.
    private static func singleRun(of frames: [PreparedFrame]) -> Run? {
        guard let first = frames.first?.entries.startOfRun else { return nil }
        var run = Run(first)
        // Loop by index, since an iterator would copy each frame.
        for index in frames.indices {
            guard let start = frames[index].entries.startOfRun, start.origin == run.origin,
                start.incarnation == run.incarnation,
                run.count == 0 || run.lastSequence < .max && start.sequence == run.lastSequence + 1
            else { return nil }
            run.count += frames[index].count
        }
        return run
    }

    private static func checkTotalSize(_ rawBytes: Int, regionCount regions: Int) throws(HoldfastError) {
        try StoreLimits.checkCall(bytes: rawBytes)
        guard rawBytes * regions <= StoreLimits.fanOutBytesMax else {
            throw .tooLarge(
                "A call's size multiplied by its number of regions may be at most \(StoreLimits.fanOutBytesMax) bytes; "
                    + "this one has \(rawBytes) bytes for each of \(regions) regions. Split it.",
                index: nil,
                limit: "fanOutBytesMax"
            )
        }
    }

    /// The raw bytes of all writes; throws if a write or the call exceeds a limit.
    static func checkSizes(_ writes: [OutstandingWrite], to regions: [RegionID]) throws(HoldfastError) -> Int {
        try StoreLimits.checkCall(writes.count)
        var rawBytes = 0
        // Loop by index, since an iterator would copy each write.
        for index in writes.indices {
            let sizes = (writes[index].key.count, writes[index].value.count, writes[index].clock.count)
            if areTooLarge(sizes) {
                let (origin, sequence) = (writes[index].origin, writes[index].sequence)
                throw tooLargeError(sizes, at: index, " (sequence \(sequence) of '\(origin)')")
            }
            rawBytes += sizes.0 + sizes.1 + sizes.2
        }
        try checkTotalSize(rawBytes, regionCount: regions.count)
        return rawBytes
    }

    /// The bytes of a write's key, value and clock.
    private typealias Sizes = (key: Int, value: Int, clock: Int)

    static func isTooLarge(_ write: NewWrite) -> Bool {
        areTooLarge((write.key.count, write.value.count, write.clock.count))
    }

    private static func areTooLarge(_ sizes: Sizes) -> Bool {
        sizes.key > OutstandingWrite.keySizeMax || sizes.value > OutstandingWrite.valueSizeMax
            || sizes.clock > OutstandingWrite.clockSizeMax
    }

    private static func tooLargeError(_ sizes: Sizes, at index: Int, _ identity: String = "") -> HoldfastError {
        let parts = [
            ("key", sizes.key, OutstandingWrite.keySizeMax, "keySizeMax"),
            ("value", sizes.value, OutstandingWrite.valueSizeMax, "valueSizeMax"),
            ("clock", sizes.clock, OutstandingWrite.clockSizeMax, "clockSizeMax"),
        ]
        guard let (part, size, limit, name) = parts.first(where: { $0.1 > $0.2 }) else {
            preconditionFailure("write \(index) is within every limit")
        }
        return .tooLarge(
            "The \(part)\(" of write \(index)", as: .place)\(identity) has \(size) bytes; at most \(limit) are "
                + "allowed. \(ErrorText.nothingQueued).",
            index: index,
            limit: name
        )
    }

    /// Groups the writes into runs of consecutive sequence numbers, and returns the indices of repeated writes too.
    ///
    /// Throws `identityConflict` if two writes share an identity but differ in content.
    private static func findRuns(_ writes: [OutstandingWrite]) throws(HoldfastError) -> ([Run], repeated: [Int]) {
        // If the sequences only rise, no identity is repeated, so the search for repetitions is not needed.
        var isRising = true
        for index in writes.indices.dropFirst() where isRising {
            isRising = writes[index - 1].sequence < writes[index].sequence && hasSameSourceAsPrevious(writes, at: index)
        }
        var runs: [Run] = []
        var repeated: [Int] = []
        var firstIndex: [WriteIdentity: Int] = [:]
        var begin = 0
        func endRun(_ end: Int) { if end > begin { runs.append(Run(writes[begin], at: begin, count: end - begin)) } }
        for index in writes.indices {
            if !isRising {
                let write = writes[index]
                if let earlier = firstIndex[write.identity] {
                    guard writes[earlier] == write else { throw identityConflictError(write, at: index, with: earlier) }
                    repeated.append(index)
                    endRun(index)
                    begin = index + 1
                    continue
                }
                firstIndex[write.identity] = index
            }
            let follows =
                index > begin && writes[index - 1].sequence < .max
                && writes[index - 1].sequence + 1 == writes[index].sequence
            if follows, isRising || hasSameSourceAsPrevious(writes, at: index) { continue }
            endRun(index)
            begin = index
        }
        endRun(writes.count)
        return (runs, repeated)
    }

    /// Whether a write and the one before it have the same origin and incarnation.
    private static func hasSameSourceAsPrevious(_ writes: [OutstandingWrite], at index: Int) -> Bool {
        writes[index - 1].incarnation == writes[index].incarnation && writes[index - 1].origin == writes[index].origin
    }

    private static func identityConflictError(_ write: OutstandingWrite, at index: Int, with earlier: Int)
        -> HoldfastError
    {
        var error = HoldfastError(
            code: .identityConflict,
            text: "\("Writes \(earlier) and \(index) of the call differ", as: .difference(from: earlier)), but both "
                + "are sequence \(write.sequence) of '\(write.origin)', incarnation \(write.incarnation). "
                + "\(ErrorText.nothingQueued)."
        )
        error.index = index
        error.identity = write.identity
        return error
    }
}
