private import HoldfastBytes
internal import RegionFailover

/// The rules of the format that the decoders do not enforce.
///
/// For example, a decoder ignores an optional number whose presence flag is not set, but `holdfast check` reports it if
/// it is not zero.
package enum RowRules {
    /// Validates the fields of a row whose checksum is correct.
    ///
    /// An undecodable row of `regions`, `lost`, `history`, `dead` or `controller` is not reported here, because the
    /// caller decodes it and reports the error itself. The exceptions are the rows of `controller` that only a writer
    /// decodes.
    package static func check(_ key: [UInt8], _ fields: [UInt8], in table: Table) throws(FormatError) {
        switch table {
        case .superblock: try checkSuperblockRow(key, fields)
        case .regions: try checkRegionRow(fields)
        case .lost: try checkLostRow(key, fields)
        case .controller: try checkControllerRow(key, fields)
        case .history: try checkEventRow(key, fields)
        case .dead: try checkDeadLetterRow(key, fields)
        case .raft: try checkRaftRow(key, fields)
        case .queue, .seen, .dictionaries: break
        }
    }

    private static func checkSuperblockRow(_ key: [UInt8], _ fields: [UInt8]) throws(FormatError) {
        if key == ComparisonReport.key { _ = try ComparisonReport(decoding: fields.span) }
        if key == DeclaredSettings.key { _ = try DeclaredSettings(decoding: fields.span) }
        if key.starts(with: RequeueRow.keyPrefix) { _ = try RequeueRow(key: key, decoding: fields.span) }
        guard key == Key.text(Superblock.Name.incomplete.rawValue) else { return }
        try checkRoundTrip(fields, [1], "the row 'incomplete'")
    }

    private static func checkRegionRow(_ fields: [UInt8]) throws(FormatError) {
        guard let row = try? RegionRow(decoding: fields.span) else { return }
        let reason = fields[RegionRow.reasonOffset...].dropLast(row.startPosition > 1 ? 8 : 0)
        // A truncated pause reason may end inside a UTF-8 character, so it would not re-encode to the same bytes.
        // Compare only the fields before it, with a placeholder of the same length, and validate the text separately.
        var written = row
        written.pauseReason = String(repeating: "-", count: reason.count)
        try checkRoundTrip(fields[..<RegionRow.reasonOffset], written.encoded()[..<RegionRow.reasonOffset], "the row")
        try checkUTF8(reason, "the reason of the pause")
        guard row.number > 0 else { throw FormatError("the queue has the number 0") }
        guard row.limits.sharePercent ?? 0 <= 100 else { throw FormatError("its share is more than 100 %") }
        guard row.isPaused || row.pausedUntil == nil && reason.isEmpty else {
            throw FormatError("it is not paused, but has a pause deadline or reason")
        }
    }

    private static func checkLostRow(_ key: [UInt8], _ fields: [UInt8]) throws(FormatError) {
        guard let place = try? LostKey(decoding: key.span), let row = try? LostRow(decoding: fields.span) else {
            return
        }
        guard place.first > 0, place.queue > 0 else { throw FormatError("positions and queues are counted from 1") }
        switch row.reason {
        case .dropped, .expired:
            guard row.anchor == .zero else { throw FormatError("entries that were \(row.reason.name) have an anchor") }
        case .removed, .damaged, .missing, .discarded, .deleted, .parked, .moved: break
        }
        guard row.reason == .damaged || row.block.isEmpty else {
            throw FormatError("a row of the table 'lost' has \(row.block.count) bytes too many")
        }
        // A `missing` row may count more entries than it has positions, because a recovery adds to it all entries that
        // no other row accounts for.
        guard row.reason == .missing || row.entries <= place.last - place.first + 1 else {
            throw FormatError("\(row.entries) entries do not fit in the positions \(place.first) to \(place.last)")
        }
    }

    private static func checkControllerRow(_ key: [UInt8], _ fields: [UInt8]) throws(FormatError) {
        let name = String(decoding: key.dropFirst(), as: UTF8.self)
        switch key.first {
        case UInt8(ascii: "p"):
            guard RegionID(utf8: Array(key.dropFirst())) != nil else { break }
            guard let settings = try? ReplaySettings(decoding: fields.span) else { return }
            return try checkRoundTrip(fields, settings.encoded(), "the row of the replay settings")
        case UInt8(ascii: "d"):
            guard Key.queueRegion(key) != nil else { break }
            let record = try DeliveryRecord(decoding: fields.span)
            return try checkRoundTrip(fields, record.encoded(), "the row of the deliveries")
        case UInt8(ascii: "r"):
            // A region's status row needs no check here: loading the region decodes it, and it has only one valid
            // encoding.
            if RegionID(utf8: Array(key.dropFirst())) != nil { return }
        case UInt8(ascii: "m"):
            switch ControllerRows.Name(rawValue: name) {
            // These rows need no check here: loading the failover machine decodes them, and each has one valid
            // encoding.
            case .epoch, .leases: return
            case .events:
                guard try ControllerRows.number(decoding: fields.span) > 0 else {
                    throw FormatError("the next event has the number 0")
                }
                return
            case .limits:
                return try checkRoundTrip(fields, try TotalLimits(decoding: fields.span).encoded(), "the row 'mlimits'")
            case .wal:
                return try checkRoundTrip(fields, try WALState(decoding: fields.span).encoded(), "the row 'mwal'")
            case .time:
                guard let (time, tick) = try? ControllerRows.time(decoding: fields.span) else { return }
                return try checkRoundTrip(fields, ControllerRows.time(time, lastTick: tick), "the row 'mtime'")
            case .configuration:
                guard let configuration = try? ControllerRows.configuration(decoding: fields.span) else { return }
                return try checkRoundTrip(
                    fields,
                    ControllerRows.configuration(configuration),
                    "the row 'mconfiguration'"
                )
            case nil: break
            }
        default: break
        }
        throw FormatError("the controller has no row '\(String(decoding: key, as: UTF8.self))'")
    }

    private static func checkEventRow(_ key: [UInt8], _ fields: [UInt8]) throws(FormatError) {
        guard let event = try? EventRow.decode(fields.span) else { return }
        try checkRoundTrip(fields, EventRow.encoded(event), "an event")
        let isOfAll =
            switch event.kind {
            case .configured, .detectorPaused: true
            default: false
            }
        guard (event.region == nil) == isOfAll else {
            throw FormatError(isOfAll ? "a global event names a region" : "a regional event names no region")
        }
        guard key != Key.number(0) else { throw FormatError("an event has the number 0") }
    }

    private static func checkDeadLetterRow(_ key: [UInt8], _ fields: [UInt8]) throws(FormatError) {
        guard let row = try? DeadRow(decoding: fields.span) else { return }
        guard key != Key.number(0) else { throw FormatError("a dead letter has the position 0") }
        guard row.cause != .key || row.attempts == 0 else {
            throw FormatError("it was parked because of its key, but has \(row.attempts) attempts")
        }
        let begin = DeadRow.reasonOffset
        let end = begin + (Int(fields[begin - 2]) << 8 | Int(fields[begin - 1]))
        try checkUTF8(fields[begin..<end], "its reason")
        try FrameEntries(reading: Array(fields[end...])).checkRules()
    }

    private static func checkRaftRow(_ key: [UInt8], _ fields: [UInt8]) throws(FormatError) {
        switch try RaftRows.decodeKey(key) {
        case .applied:
            let applied = try RaftRows.Applied(decoding: fields.span)
            guard applied.hasTime || applied.time == Timestamp(milliseconds: 0) else {
                throw FormatError("the log has a time that no command has set")
            }
        case .session: _ = try RaftRows.Session(decoding: fields.span)
        case .outcome: try checkRoundTrip(fields, try RaftRows.Outcome(decoding: fields.span).encoded(), "an outcome")
        case .part: break
        case .digest:
            var reader = ByteReader(fields.span)
            _ = try reader.hash("digest")
            try reader.end("a digest")
        }
    }

    // MARK: Bytes

    /// Throws if the stored `fields` differ from `written`, the result of decoding and re-encoding them.
    private static func checkRoundTrip(
        _ fields: some RandomAccessCollection<UInt8>,
        _ written: some RandomAccessCollection<UInt8>,
        _ what: String
    ) throws(FormatError) {
        let same = zip(fields, written).prefix { $0 == $1 }.count
        guard same < max(fields.count, written.count) else { return }
        guard same < fields.count, same < written.count else {
            throw FormatError("\(what) has \(fields.count) bytes, and should have \(written.count)")
        }
        let (found, wanted) = (fields.dropFirst(same).first ?? 0, written.dropFirst(same).first ?? 0)
        throw FormatError("byte \(same) of \(what) is \(found), and should be \(wanted)")
    }

    /// Throws if the bytes are not UTF-8; the last character may be incomplete.
    private static func checkUTF8(_ bytes: ArraySlice<UInt8>, _ what: String) throws(FormatError) {
        let isText = (0...3).contains { cut in String(validating: bytes.dropLast(cut), as: UTF8.self) != nil }
        guard isText else { throw FormatError("\(what) is not valid UTF-8") }
    }
}

extension FrameEntries {
    /// Checks the rules for a frame's content that its decoder does not enforce.
    package func checkRules() throws(FormatError) {
        let used = columns.originIndices.isEmpty ? 1 : Set(columns.originIndices).count
        guard Set(columns.origins).count == columns.origins.count, used == columns.origins.count else {
            throw FormatError("an origin is listed twice, or for no entry")
        }
        for index in 0..<columns.count {
            guard columns.keys[index].count <= OutstandingWrite.keySizeMax,
                columns.values[index].count <= OutstandingWrite.valueSizeMax,
                columns.clocks[index].count <= OutstandingWrite.clockSizeMax
            else { throw FormatError("the key, the value or the clock of entry \(index) is too long") }
        }
    }
}
