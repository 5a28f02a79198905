internal import RegionFailover
internal import ReplayFormat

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

        /// The number of the write at `index` among the append's writes.
        func number(at index: Int) -> SeenRanges.Number {
            SeenRanges.Number(incarnation: incarnation, sequence: firstSequence + UInt64(index - firstIndex))
        }

        /// Creates a run of `count` writes that begins with `write`, which is at `index` among the append's writes.
        init(_ write: OutstandingWrite, at index: Int = 0, count: Int = 1) {
            (origin, incarnation, firstSequence) = (write.origin, write.incarnation, write.sequence)
            firstIndex = index
            self.count = count
        }

        fileprivate init(_ first: WriteIdentity) {
            (origin, incarnation, firstSequence) = (first.origin, first.incarnation, first.sequence)
            firstIndex = 0
            count = 0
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
        count = writes.count
        rawBytes = try Self.checkSizes(writes, to: regions)
        (runs, repeated) = try Self.findRuns(writes)
    }

    /// Creates the summary of an append with one write of `rawBytes` bytes, which the caller has already validated.
    init(singleOf rawBytes: Int) {
        count = 1
        self.rawBytes = rawBytes
        runs = []
        repeated = []
    }

    /// Verifies that no two writes of one append share an identity but differ in content.
    ///
    /// The caller must already have checked the size limits. `frames` are the same writes in encoded form. If they show
    /// one origin and incarnation with consecutive sequence numbers, the writes are not compared individually.
    init(_ writes: [OutstandingWrite], rawBytes: Int, in frames: [PreparedFrame]) throws(HoldfastError) {
        count = writes.count
        self.rawBytes = rawBytes
        if let run = Self.singleRun(of: frames) {
            runs = [run]
            repeated = []
        } else {
            (runs, repeated) = try Self.findRuns(writes)
        }
    }

    /// Checks the size limits for writes to which the store has yet to assign identities.
    init(new writes: [NewWrite], to regions: [RegionID]) throws(HoldfastError) {
        try StoreLimits.checkCall(writes.count)
        var bytes = 0
        // Loop by index, since an iterator would copy each write.
        for index in writes.indices {
            let sizes = (writes[index].key.count, writes[index].value.count, writes[index].clock.count)
            if Self.areTooLarge(sizes) { throw Self.tooLargeError(sizes, at: index) }
            bytes += sizes.0 + sizes.1 + sizes.2
        }
        try Self.checkTotalSize(bytes, regionCount: regions.count)
        count = writes.count
        rawBytes = bytes
        runs = []
        repeated = []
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
        count = run.count
        rawBytes = bytes
        runs = [run]
        repeated = []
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
                var write = writes[index]
                if let earlier = firstIndex[write.identity] {
                    // A retry can divide the same writes into other appends.
                    write.endsAppend = writes[earlier].endsAppend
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
