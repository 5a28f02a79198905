private import HoldfastBytes
package import RegionFailover

/// The rows of the table `history`: events, each under its number.
package enum EventRow {
    /// Encodes an event; fields that its kind does not use are zero or empty.
    package static func encoded(_ event: FailoverEvent) -> [UInt8] {
        var fields = Fields()
        let kind: UInt8
        switch event.kind {
        case .suspect: kind = 1
        case .failed: kind = 2
        case .recovering: kind = 3
        case .healthy: kind = 4
        case .demoted(let epoch): (kind, fields.epoch) = (5, epoch)
        case .promoted(let replaced, let epoch, let pending):
            (kind, fields.replaced, fields.epoch, fields.pending) = (6, [replaced], epoch, pending)
        case .replayed(let entries): (kind, fields.pending.entries) = (7, entries)
        case .readmitted(let forced): (kind, fields.forced) = (8, forced)
        case .switchedOver(let replaced, let epoch, let pending):
            (kind, fields.replaced, fields.epoch, fields.pending) = (9, [replaced], epoch, pending)
        case .configured(let added, let removed): (kind, fields.added, fields.replaced) = (10, added, removed)
        case .paused: kind = 11
        case .resumed: kind = 12
        case .resyncNeeded: kind = 13
        case .resyncCleared: kind = 14
        case .detectorPaused: kind = 15
        }
        fields.region = event.region.map { [$0] } ?? []
        return [kind] + fields.encoded(at: event.at)
    }

    /// Verifies the checksum of a row of the table `history`, and decodes its event number and its event.
    package static func read(_ key: [UInt8], _ value: Span<UInt8>) throws(FormatError) -> (UInt64, FailoverEvent) {
        let fields = try Row.open(value, key: key, in: .history)
        return (try Key.number(from: key.span), try decode(fields.span))
    }

    /// Reads an event.
    package static func decode(_ bytes: Span<UInt8>) throws(FormatError) -> FailoverEvent {
        var reader = ByteReader(bytes)
        let number = try reader.byte("event kind")
        let at = Timestamp(milliseconds: try reader.signed("event time"))
        let fields = try Fields(&reader)
        try reader.end("an event")
        func replaced() throws(FormatError) -> RegionID {
            guard let region = fields.replaced.first else { throw FormatError("an event lacks the replaced region") }
            return region
        }
        let kind: FailoverEvent.Kind
        switch number {
        case 1: kind = .suspect
        case 2: kind = .failed
        case 3: kind = .recovering
        case 4: kind = .healthy
        case 5: kind = .demoted(epoch: fields.epoch)
        case 6: kind = .promoted(replaced: try replaced(), epoch: fields.epoch, pending: fields.pending)
        case 7: kind = .replayed(entries: fields.pending.entries)
        case 8: kind = .readmitted(forced: fields.forced)
        case 9: kind = .switchedOver(replaced: try replaced(), epoch: fields.epoch, pending: fields.pending)
        case 10: kind = .configured(added: fields.added, removed: fields.replaced)
        case 11: kind = .paused
        case 12: kind = .resumed
        case 13: kind = .resyncNeeded
        case 14: kind = .resyncCleared
        case 15: kind = .detectorPaused
        default: throw FormatError("event kind \(number) is unknown")
        }
        return FailoverEvent(kind: kind, at: at, region: fields.region.first)
    }

    /// The fields of an encoded event that follow its kind and time; all kinds of events share this layout.
    private struct Fields {
        var region: [RegionID] = []
        var replaced: [RegionID] = []
        var added: [RegionID] = []
        var epoch: UInt64 = 0
        var forced = false
        var pending = QueueSummary.empty

        init() {}

        init(_ reader: inout ByteReader) throws(FormatError) {
            region = try reader.regions()
            replaced = try reader.regions()
            added = try reader.regions()
            epoch = try reader.number(UInt64.self, "epoch")
            pending.entries = try reader.number(UInt64.self, "entries")
            pending.bytes = try reader.number(UInt64.self, "bytes")
            pending.oldestMilliseconds = try reader.signed("oldest")
            pending.dead = try reader.number(UInt64.self, "dead")
            let flags = try reader.byte("flags")
            guard flags & ~7 == 0 else { throw FormatError("event flags \(flags) are unknown") }
            forced = flags & 1 != 0
            pending.needsResync = flags & 2 != 0
            pending.isPaused = flags & 4 != 0
        }

        func encoded(at time: Timestamp) -> [UInt8] {
            var bytes: [UInt8] = []
            bytes.append(bigEndian: time.milliseconds)
            for regions in [region, replaced, added] { bytes.append(regions: regions) }
            bytes.append(bigEndian: epoch)
            bytes.append(bigEndian: pending.entries)
            bytes.append(bigEndian: pending.bytes)
            bytes.append(bigEndian: pending.oldestMilliseconds)
            bytes.append(bigEndian: pending.dead)
            bytes.append((forced ? 1 : 0) | (pending.needsResync ? 2 : 0) | (pending.isPaused ? 4 : 0))
            return bytes
        }
    }
}
