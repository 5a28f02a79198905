internal import HoldfastZstd
internal import ReplayFormat
internal import ReplayStore

/// Trains a compression dictionary on the queued entries.
enum DictionaryTraining {
    /// The maximum size of a dictionary; larger ones did not improve compression in measurements.
    ///
    /// With its checksum, it fits into one page of 4 KiB, of which LMDB uses 16 bytes itself.
    private static let bytesMax = (4 << 10) - 16 - Row.checksumSize
    /// The target number of training samples, beyond which the dictionary does not improve, and the useful minimum.
    private static let samplesWanted = 500
    private static let samplesMin = 100
    /// The maximum number of entries in a sample.
    ///
    /// In measurements with 1, 4 and 16 entries per sample, 16 gave the smallest blocks, even for blocks of one entry.
    private static let sampleEntriesMax = 16
    /// The size limit in bytes for an entry in a sample; a larger entry is left out, because it fills a block by
    /// itself.
    private static let entryBytesMax = FrameContent.bytesTarget
    /// The maximum total size of the samples in bytes.
    private static let samplesBytesMax = 16 << 20

    /// Trains a new dictionary; returns nil if too few entries are queued.
    static func train(_ view: borrowing StoreView, _ codec: FrameCodec) throws(HoldfastError) -> [UInt8]? {
        let rows = try view.regionRows().map(\.1)
        let entries = rows.reduce(into: UInt64(0)) { $0 &+= $1.entries }
        let sampleEntries = min(sampleEntriesMax, max(1, Int(clamping: entries) / samplesMin))
        // Take samples evenly from all parts of all queues.
        var step = max(1, Int(clamping: entries) / sampleEntries / samplesWanted)
        var samples: [[UInt8]] = []
        var bytes = 0
        var (parts, done) = (0, UInt64(0))
        for row in rows {
            var part: [FrameContent.Entry] = []
            try view.forEachBlock(of: row.number) { (block) throws(HoldfastError) in
                let held = try StoreRewrite.decodeOrAbort(in: .queue(row.number)) { () throws(FormatError) in
                    try block.verified().entries(codec)
                }
                done += UInt64(held.count)
                StoreProgress.report(.read, done, of: entries)
                for entry in held
                where entry.position >= row.headPosition && entry.write.rawBytes <= entryBytesMax {
                    part.append(FrameContent.Entry(write: entry.write, enqueuedAt: entry.enqueuedAt))
                    guard part.count == sampleEntries else { continue }
                    parts += 1
                    if parts % step == 0 {
                        samples.append(FrameContent.encode(part[...]))
                        bytes += samples.last?.count ?? 0
                    }
                    part = []
                    guard bytes > samplesBytesMax else { continue }
                    // Halve the samples by keeping every second one, so that they stay evenly distributed.
                    samples = samples.indices.filter { $0 % 2 == 1 }.map { samples[$0] }
                    bytes = samples.reduce(0) { $0 + $1.count }
                    step *= 2
                }
                return true
            }
        }
        guard samples.count >= samplesMin else { return nil }
        return FrameCodec.train(samples, capacity: bytesMax)
    }
}
