internal import HoldfastPages
private import HoldfastPlatform
internal import HoldfastZstd
internal import RegionFailover
internal import ReplayFormat
internal import ReplayStore

/// Writes a new store from salvaged rows.
struct Recovery {
    let file: PageFile
    let rows: SalvagedRows
    private let knowledge: StoreRecover.Overrides
    /// Whether all rows are from the newest commit, and none from older ones.
    let isTrusted: Bool
    let now: Timestamp
    let codec = FrameCodec()
    private let configuration: FailoverConfiguration?
    /// The queues whose region is known neither from a row nor from the operator.
    ///
    /// Each gets a placeholder region named `queue-NUMBER`.
    let unnamed: [(number: UInt32, region: RegionID)]

    init(_ file: PageFile, _ rows: SalvagedRows, _ knowledge: StoreRecover.Overrides, isTrusted: Bool, now: Timestamp) {
        self.file = file
        self.rows = rows
        self.knowledge = knowledge
        self.isTrusted = isTrusted
        self.now = now
        let fields = rows.controller[Key.controller(ControllerRows.Name.configuration.rawValue)]
        configuration = fields.flatMap { fields in try? ControllerRows.configuration(decoding: fields.span) }
        unnamed = rows.queuesWithWrites.filter { rows.names[$0] == nil && knowledge.queues[$0] == nil }.sorted()
            .compactMap { number in RegionID(utf8: Array("queue-\(number)".utf8)).map { (number, $0) } }
        for (number, bytes) in rows.dictionaries { codec.add(dictionary: bytes, number: number) }
    }

    /// Whether the regions' shares of the total limits exceed 100 %, because their rows are from different commits.
    var areSharesExcessive: Bool { (try? QueueLimits.checkShares(rows.regions.mapValues(\.limits))) == nil }

    // MARK: The controller

    /// The regions of the salvaged configuration; if that is unreadable, those that the salvaged rows and queues name.
    private var regionNames: [RegionID] {
        configuration?.regions.sorted()
            ?? Set(rows.regions.keys).union(rows.queuesWithWrites.compactMap { rows.names[$0] })
            .union(unnamed.map(\.region)).sorted()
    }

    /// Returns the controller's state.
    ///
    /// The state is rebuilt from the configuration if its rows are unreadable, or have a lower epoch than a salvaged
    /// event.
    func machine() throws(HoldfastError) -> (snapshot: FailoverMachine.Snapshot, isNew: Bool) {
        if let snapshot = try? MachineRows.load(regionNames, rows: rows.controller),
            (try? FailoverMachine(restoring: snapshot)) != nil, snapshot.epoch >= epochMax ?? 0
        {
            return (try withMissingRegions(snapshot), false)
        }
        var configuration = self.configuration
        if configuration == nil, let local = knowledge.local {
            configuration = FailoverConfiguration(local: local, regions: Set(regionNames).union([local]).sorted())
        }
        guard let configuration else {
            throw .damaged(
                "The controller's rows cannot be read. Choose the region to make primary with --local; the regions "
                    + "found are \(regionNames.map(\.rawValue).joined(separator: ", ")). Nothing was written."
            )
        }
        guard let epochMax = [epochMax, knowledge.epoch].compactMap(\.self).max() else {
            throw .damaged(
                "The controller's rows cannot be read, and no event has an epoch. Give the greatest epoch that any "
                    + "region or receiver has seen with --epoch, or 1 if no region was ever promoted. The new store's "
                    + "epoch is one greater. Nothing was written."
            )
        }
        var snapshot: FailoverMachine.Snapshot
        // Carry the lease duration over to the rebuilt state, because services rely on leases staying enabled.
        var leased = configuration
        let lease = rows.controller[MachineRows.leasesKey].flatMap { fields in
            try? ControllerRows.leases(decoding: fields.span)
        }
        leased.leaseMilliseconds = lease?.0.flatMap {
            FailoverConfiguration.leaseMillisecondsRange.contains($0) ? $0 : nil
        }
        do throws(FailoverError) {
            snapshot = try FailoverMachine(configuration: leased, now: now).snapshot
        } catch {
            throw HoldfastError(error)
        }
        snapshot.leases.awaitsPrimary = lease?.1.awaitsPrimary ?? false
        // The epoch is a fencing token and must never decrease, so use one above the greatest known epoch.
        snapshot.epoch = epochMax == .max ? .max : epochMax + 1
        return (try withMissingRegions(snapshot), true)
    }

    /// Adds the regions that salvaged queues need and the configuration lacks.
    ///
    /// These are a placeholder for each queue whose region is unknown, any region that a lost record of the journal had
    /// added, and any whose queue the operator has asked for. They are in no failover tier, so they are never promoted.
    private func withMissingRegions(_ snapshot: FailoverMachine.Snapshot) throws(HoldfastError)
        -> FailoverMachine.Snapshot
    {
        var configuration = snapshot.configuration
        let known = configuration.regions
        let placed = Set(try queueNumbers(of: known).values)
        let placeholders = unnamed.filter { !placed.contains($0.number) }.map(\.region)
        let added = rows.regions.filter { rows.journalQueues.contains($0.value.number) }.keys
        let requested = knowledge.queues.compactMap { rows.names[$0.key] == $0.value ? $0.value : nil }
        let new = Set(placeholders + added + requested).subtracting(known).sorted()
        guard !new.isEmpty else { return snapshot }
        guard known.count + new.count <= FailoverConfiguration.regionsMax else {
            throw .damaged(
                "The regions of \(new.count) queues are unknown, and the deployment cannot have that many more "
                    + "regions. Specify them with --queue NUMBER=REGION, or --queue NUMBER=none to discard a queue: "
                    + "\(new.map(\.rawValue).joined(separator: ", ")). Nothing was written."
            )
        }
        if configuration.tiers.isEmpty { configuration.tiers = [known] }
        configuration.regions += new
        do throws(FailoverError) {
            var machine = try FailoverMachine(restoring: snapshot)
            _ = try machine.configure(configuration, force: true, pending: [:], now: now)
            return machine.snapshot
        } catch {
            throw HoldfastError(error)
        }
    }

    private var epochMax: UInt64? {
        let recorded = rows.history.map { number, value -> UInt64? in
            guard let event = try? EventRow.read(Key.number(number), value.span).1 else { return nil }
            return switch event.kind {
            case .demoted(let epoch), .promoted(_, let epoch, _), .switchedOver(_, let epoch, _): epoch
            default: nil
            }
        }
        return (recorded + [rows.controller.number(.epoch)]).compactMap(\.self).max()
    }

    /// Whether the last event that the controller's event counter says was written is missing from the salvaged
    /// history.
    var isHistoryCut: Bool {
        let next = rows.nextEvent
        guard let configuration, configuration.historyCapacity > 0, next > 1, next < .max else { return false }
        return rows.history[next - 1] == nil
    }

    // MARK: Writing

    /// Writes the new store, and returns the result for each region.
    func write(
        _ snapshot: FailoverMachine.Snapshot,
        to destination: String,
        as store: StoreID
    ) throws(HoldfastError) -> [StoreRecover.Region] {
        var numbers = try queueNumbers(of: snapshot.configuration.regions)
        // A region whose queue was not found gets a new queue number, above every number in the salvaged rows and
        // blocks.
        let last = (rows.queueNumbers + numbers.values).max() ?? 0
        let new = snapshot.configuration.regions.sorted().filter { numbers[$0] == nil }
        guard UInt64(last) + UInt64(new.count) < UInt64(UInt32.max) else {
            throw .damaged("A row has the queue number \(last), which is impossibly high. Nothing was written.")
        }
        for (offset, region) in new.enumerated() { numbers[region] = last + UInt32(offset) + 1 }
        let next = last + UInt32(new.count) + 1
        let queues = numbers.map {
            DumpHeader.Region(region: $0.key, queue: $0.value, head: 1, through: 0, anchors: [:])
        }
        let loader = try StoreLoader(destination, regions: queues, store: store)
        var superblock = rows.newSuperblock(store: store, now: now)
        var results: [StoreRecover.Region] = []
        var holes: [RegionID: UInt64] = [:]
        for (region, number) in numbers.sorted(by: { $0.key < $1.key }) {
            var queue = QueueRecovery(region, queue: number, of: self, into: loader)
            try queue.write()
            results.append(queue.result)
            holes[region] = queue.hole
            // A plain write proves that write-ahead replication was stopped, even if stale pages say that it is on. Left
            // on, it would reset its log at the next start, and so discard the queue.
            if queue.hasPlainWrite { superblock.hasWAL = false }
            FaultPoint.reach(.recoverQueue)
        }
        // Keep the lost ranges of removed queues, including earlier queues of a region that now has a new one.
        for (owner, lost) in rows.lost where numbers[owner.region] != owner.queue { try loader.put(lost, of: owner) }
        try writeController(snapshot, holes: holes, hasWAL: superblock.hasWAL, loader)
        for (number, bytes) in rows.dictionaries {
            for copy in 0..<DictionaryRow.copies {
                try loader.put(bytes, key: DictionaryRow.key(number, copy: copy), in: .dictionaries)
            }
        }
        // A replica whose superblock is lost becomes a local store, which must not have the rows of a log.
        if superblock.mode != .local {
            for (key, value) in rows.raft { try loader.add(table: .raft, key: key, value: value) }
        }
        superblock.nextQueue = next
        superblock.setFeatures(for: snapshot.leases)
        for (name, fields) in superblock.encoded() {
            try loader.put(fields, key: Key.text(name.rawValue), in: .superblock)
        }
        for (key, fields) in rows.kept.rows { try loader.put(fields, key: key, in: .superblock) }
        _ = try loader.finish(destination, acknowledgedMeanwhile: [], backedUp: superblock.backedUp)
        return results
    }

    /// The queues with salvaged writes that ``write(_:to:as:)`` leaves out.
    func unusedQueues(_ snapshot: FailoverMachine.Snapshot) throws(HoldfastError) -> [StoreRecover.UnusedQueue] {
        let used = try queueNumbers(of: snapshot.configuration.regions).values
        return rows.queuesWithWrites.subtracting(used).sorted().map { number in
            let entries = (rows.blocks[number] ?? []).map { $0.header.firstPosition...$0.header.lastPosition }
            let letters = rows.dead[number]?.sorted().map { $0.position...$0.position } ?? []
            let writes = PositionSet((entries + letters).filter(\.arePositions)).count
            return StoreRecover.UnusedQueue(number: number, region: rows.names[number], writes: writes)
        }
    }

    /// Returns the queue number of each region, from the salvaged rows or the operator's overrides.
    private func queueNumbers(of regions: [RegionID]) throws(HoldfastError) -> [RegionID: UInt32] {
        var numbers: [RegionID: UInt32] = [:]
        for region in regions {
            let named = rows.names.filter { $0.value == region }.keys.max()
            numbers[region] = rows.regions[region]?.number ?? named
        }
        for case (let number, let region?) in knowledge.queues {
            // Without the region's row, a lower number may be that of a queue from before it was added again.
            let fits = rows.regions[region].map { $0.number == number } ?? (numbers[region] ?? 0 <= number)
            guard regions.contains(region), fits, rows.names[number] ?? region == region,
                knowledge.queues.values.count(where: { $0 == region }) == 1
            else {
                throw HoldfastError(
                    code: .invalidConfiguration,
                    message:
                        "Queue \(number) cannot belong to '\(region)': the store's rows assign it to another region, "
                        + "or that region does not exist. Nothing was written."
                )
            }
            numbers[region] = number
        }
        for (number, region) in unnamed where regions.contains(region) && numbers[region] == nil {
            numbers[region] = number
        }
        // If all rows are from one commit, and exactly one queue and one region are unmatched, they belong together.
        let without = regions.filter { numbers[$0] == nil }
        let free = unnamed.map(\.number).filter { !numbers.values.contains($0) }
        if isTrusted, without.count == 1, free.count == 1 { numbers[without[0]] = free[0] }
        return numbers
    }

    private func writeController(
        _ snapshot: FailoverMachine.Snapshot,
        holes: [RegionID: UInt64],
        hasWAL: Bool,
        _ loader: StoreLoader
    ) throws(HoldfastError) {
        var fields = rows.controller.filter { key, _ in
            guard let region = Key.queueRegion(key) else { return key.first == UInt8(ascii: "m") }
            return snapshot.configuration.regions.contains(region)
        }
        if !hasWAL { fields[WALState.key] = nil }
        for (region, hole) in holes {
            let salvaged = fields[Key.deliveries(region)].flatMap { fields in try? DeliveryRecord(decoding: fields.span)
            }
            var record = salvaged ?? DeliveryRecord()
            record.addHole(before: hole)
            fields[Key.deliveries(region)] = record.encoded()
        }
        for (key, value) in MachineRows.rows(snapshot) { fields[key] = value }
        let leases = ControllerRows.leases(snapshot.configuration.leaseMilliseconds, snapshot.leases)
        fields[MachineRows.leasesKey] = snapshot.leases.needsRow ? leases : nil
        let kept = rows.history.keys.sorted().suffix(snapshot.configuration.historyCapacity)
        let last = kept.last ?? 0
        let eventsKey = Key.controller(ControllerRows.Name.events.rawValue)
        let stored = max(1, fields.number(.events) ?? 1)
        // The history must be contiguous, so keep only the events after the last gap.
        var number = stored - 1 > last || isTrusted ? stored - 1 : last
        // Write the event counter, except in a store that has never had an event and therefore has no such row.
        if number > 0 || fields[eventsKey] != nil { fields[eventsKey] = ControllerRows.number(number + 1) }
        while number > 0, let value = rows.history[number], kept.contains(number) {
            try loader.add(table: .history, key: Key.number(number), value: value)
            number -= 1
        }
        for (key, value) in fields { try loader.put(value, key: key, in: .controller) }
    }
}
