private import HoldfastBytes
package import RegionFailover

/// The rows of the table `controller`: the failover machine's snapshot.
package enum ControllerRows {
    /// The names of the rows that belong to no single region; each key is the letter `m` followed by the name.
    package enum Name: String, CaseIterable, Sendable {
        case epoch, configuration, time, events, limits, leases, wal
    }

    /// Encodes a row that holds one number: the epoch, or the number that the next event gets.
    package static func number(_ value: UInt64) -> [UInt8] { Key.number(value) }

    /// Decodes a row that holds one number: the epoch, or the number that the next event gets.
    package static func number(decoding fields: Span<UInt8>) throws(FormatError) -> UInt64 {
        try Key.number(from: fields)
    }

    /// Encodes the failover machine's time, and the time when its failure detector last ran.
    package static func time(_ time: Timestamp, lastTick: Timestamp?) -> [UInt8] {
        var bytes: [UInt8] = []
        bytes.append(bigEndian: time.milliseconds)
        bytes.append(lastTick == nil ? 0 : 1)
        bytes.append(bigEndian: lastTick?.milliseconds ?? 0)
        return bytes
    }

    /// Decodes the failover machine's time, and the time when its failure detector last ran.
    package static func time(decoding fields: Span<UInt8>) throws(FormatError) -> (Timestamp, lastTick: Timestamp?) {
        var reader = ByteReader(fields)
        let time = Timestamp(milliseconds: try reader.signed("time"))
        let ticked = try reader.flag("ticked")
        let lastTick = Timestamp(milliseconds: try reader.signed("last tick"))
        try reader.end("the time")
        return (time, ticked ? lastTick : nil)
    }

    private static let roles: [RegionRole] = [.primary, .secondary, .promotedSecondary, .demotedPrimary]
    private static let states: [RegionState] = [.healthy, .suspect, .failed, .recovering]

    /// Encodes a region's role, state and last-seen time.
    ///
    /// The region's silence is the machine's time minus `lastSeen`.
    package static func region(_ role: RegionRole, _ state: RegionState, lastSeen: Timestamp) -> [UInt8] {
        var bytes: [UInt8] = []
        bytes.append(UInt8(roles.firstIndex(of: role) ?? 0))
        bytes.append(UInt8(states.firstIndex(of: state) ?? 0))
        bytes.append(bigEndian: lastSeen.milliseconds)
        return bytes
    }

    /// Decodes a region's role, state and last-seen time.
    package static func region(
        decoding fields: Span<UInt8>
    ) throws(FormatError) -> (role: RegionRole, state: RegionState, lastSeen: Timestamp) {
        var reader = ByteReader(fields)
        let role = Int(try reader.byte("role"))
        let state = Int(try reader.byte("state"))
        guard role < roles.count, state < states.count else {
            throw FormatError("role \(role) or state \(state) is unknown")
        }
        let lastSeen = Timestamp(milliseconds: try reader.signed("last seen"))
        try reader.end("a controller row")
        return (roles[role], states[state], lastSeen)
    }

    /// Strips the times from a controller row for the store's digest; returns nil for the row that holds only times.
    ///
    /// The digest must not depend on the controller's time, which advances even in transactions that change nothing
    /// else in this table.
    package static func withoutTimes(key: [UInt8], fields: [UInt8]) -> [UInt8]? {
        if key == Key.controller(Name.time.rawValue) { return nil }
        return key.first == UInt8(ascii: "r") ? Array(fields.prefix(2)) : fields
    }

    /// Encodes the configured lease duration (nil for the default) and the lease state, with any pending failover.
    package static func leases(_ milliseconds: Int64?, _ record: LeaseRecord) -> [UInt8] {
        var bytes: [UInt8] = []
        bytes.append(bigEndian: milliseconds ?? 0)
        bytes.append(bigEndian: record.longestMilliseconds)
        bytes.append(bigEndian: record.closings)
        let flags = [
            record.closing != nil, record.awaitsPrimary, record.closing?.waivesConfirmation == true,
            record.backlogPositions != nil, record.heardSincePromotion != nil, record.hasOutbox,
        ]
        bytes.append(flags.reversed().reduce(0) { $0 << 1 | ($1 ? 1 : 0) })
        if let closing = record.closing {
            bytes.append(closingKind: closing.kind)
            bytes.append(closing.stage.rawValue)
            bytes.append(bigEndian: closing.deadline.milliseconds)
        }
        if let positions = record.backlogPositions { bytes.append(bigEndian: positions) }
        if let heard = record.heardSincePromotion { bytes.append(regions: heard.sorted()) }
        return bytes
    }

    /// Decodes the lease duration and the lease record.
    package static func leases(decoding fields: Span<UInt8>) throws(FormatError) -> (Int64?, LeaseRecord) {
        var reader = ByteReader(fields)
        var record = LeaseRecord()
        let milliseconds = try reader.signed("lease")
        record.longestMilliseconds = try reader.signed("longest lease")
        record.closings = try reader.number(UInt64.self, "closings")
        let flags = try reader.byte("lease flags")
        guard flags & ~63 == 0, flags & 5 != 4 else { throw FormatError("lease flags \(flags) are unknown") }
        record.awaitsPrimary = flags & 2 != 0
        record.hasOutbox = flags & 32 != 0
        if flags & 1 != 0 {
            let (kind, stage) = (try reader.closingKind(), try reader.closingStage())
            let deadline = Timestamp(milliseconds: try reader.signed("deadline"))
            record.closing = Closing(number: record.closings, kind: kind, stage: stage, deadline: deadline)
            record.closing?.waivesConfirmation = flags & 4 != 0
        }
        if flags & 8 != 0 { record.backlogPositions = try reader.number(UInt64.self, "backlog") }
        if flags & 16 != 0 { record.heardSincePromotion = Set(try reader.regions()) }
        try reader.end("the leases")
        return (milliseconds == 0 ? nil : milliseconds, record)
    }

    /// Encodes the failover configuration, except for the lease duration, which is stored in the row `leases`.
    package static func configuration(_ configuration: FailoverConfiguration) -> [UInt8] {
        var bytes: [UInt8] = []
        bytes.append(region: configuration.local)
        bytes.append(regions: configuration.regions)
        bytes.append(bigEndian: UInt16(configuration.tiers.count))
        for tier in configuration.tiers { bytes.append(regions: tier) }
        bytes.append(bigEndian: configuration.suspectAfterMilliseconds)
        bytes.append(bigEndian: UInt32(clamping: configuration.historyCapacity))
        bytes.append(configuration.detectorPauseAfterMilliseconds == nil ? 0 : 1)
        bytes.append(bigEndian: configuration.detectorPauseAfterMilliseconds ?? 0)
        bytes.append(configuration.automaticFailover ? 1 : 0)
        return bytes
    }

    /// Reads the configuration.
    package static func configuration(decoding fields: Span<UInt8>) throws(FormatError) -> FailoverConfiguration {
        var reader = ByteReader(fields)
        var configuration = FailoverConfiguration(local: try reader.region("local region"), regions: [])
        configuration.regions = try reader.regions()
        for _ in 0..<(try reader.number(UInt16.self, "tiers")) { configuration.tiers.append(try reader.regions()) }
        configuration.suspectAfterMilliseconds = try reader.signed("suspect after")
        configuration.historyCapacity = Int(try reader.number(UInt32.self, "history capacity"))
        let pauses = try reader.flag("detector pause")
        let pauseAfter = try reader.signed("detector pause")
        configuration.detectorPauseAfterMilliseconds = pauses ? pauseAfter : nil
        configuration.automaticFailover = try reader.flag("automatic failover")
        try reader.end("the configuration")
        return configuration
    }
}

extension LeaseRecord {
    /// Whether a local store must keep the record, in the row `leases`.
    package var needsRow: Bool {
        needsClosing || awaitsPrimary || needsPromotionFeature || closing?.isHandover == false
    }

    /// Whether the row has fields that came with ``Superblock/promotionFeature``.
    var needsPromotionFeature: Bool {
        backlogPositions != nil || heardSincePromotion != nil || hasOutbox || closing?.waivesConfirmation == true
    }
}

extension ByteReader {
    package mutating func closingKind() throws(FormatError) -> Closing.Kind {
        switch try byte("pending failover kind") {
        case 0: .handover(to: try region("successor"))
        case 1: .failover(to: nil, force: false)
        case 2: .failover(to: try region("successor"), force: false)
        case 3: .failover(to: try region("successor"), force: true)
        case 4: .automaticFailover
        case let kind: throw FormatError("pending failover kind \(kind) is unknown")
        }
    }

    package mutating func closingStage() throws(FormatError) -> Closing.Stage {
        guard let stage = Closing.Stage(rawValue: try byte("stage")) else {
            throw FormatError("the stage of a pending failover is unknown")
        }
        return stage
    }

    /// Reads a list of regions: their number in two bytes, then each name.
    package mutating func regions() throws(FormatError) -> [RegionID] {
        var regions: [RegionID] = []
        for _ in 0..<(try number(UInt16.self, "regions")) { regions.append(try region("region")) }
        return regions
    }
}

extension [UInt8] {
    package mutating func append(closingKind kind: Closing.Kind) {
        switch kind {
        case .handover(let region):
            append(0)
            append(region: region)
        case .failover(nil, _): append(1)
        case .failover(let region?, let force):
            append(force ? 3 : 2)
            append(region: region)
        case .automaticFailover: append(4)
        }
    }

    package mutating func append(regions: [RegionID]) {
        append(bigEndian: UInt16(regions.count))
        for region in regions { append(region: region) }
    }
}
