import HoldfastCore

extension Diagnostics {
    /// Compares the store's time with the machine's clock, and warns if they differ by more than a minute.
    ///
    /// It also warns about queues whose oldest entry exceeds its age limit by the machine's clock but not by the
    /// store's.
    mutating func checkClock(_ state: StoreState) {
        let (superblock, machine) = (state.superblock, state.machine)
        // Skip the comparison for a replica, whose time comes from its log, and for a backup, which never changes.
        guard superblock.mode == .local, superblock.backedUp == nil else {
            return addFinding(.ok, check: "clock", message: "The last change was at \(timeText(machine.time)).")
        }
        let reading = SystemTime().reading
        let oldest = state.queues.compactMap(\.oldestEnqueuedAt).min()
        let clock = StoreClock.resumed(superblock.clock, stored: machine.time, oldest: oldest, reading).clock
        let now = clock.now(reading.elapsed)
        let accepted = clock.accepting(reading)
        let waiting = state.queues.filter { $0.isTooOld(accepted, reading.wall) && !$0.isTooOld(clock, now) }
        let ahead = now.milliseconds(since: reading.wall)
        var found: [String] = []
        if ahead.magnitude > StoreClock.minute {
            let distance = durationText(Int64(clamping: ahead.magnitude))
            found.append(
                "The store's time, \(timeText(now)), is \(distance) \(ahead > 0 ? "ahead of" : "behind") "
                    + "this machine's clock, \(timeText(reading.wall))."
            )
        }
        if !waiting.isEmpty {
            found.append(
                "The machine's clock went forward by \(durationText(clock.skipped)) over a restart. If that is right, "
                    + "entries for \(waiting.map(\.region).text) are older than their limit allows. They are kept, "
                    + "because the skipped time does not count towards age limits."
            )
        }
        guard !found.isEmpty else {
            return addFinding(.ok, check: "clock", message: "The last change was at \(timeText(machine.time)).")
        }
        addFinding(
            .warn,
            check: "clock",
            message: found.joined(separator: " "),
            action: "If this machine's clock is wrong, set it; the store keeps working meanwhile. If it is right, run: "
                + "holdfast clock accept " + shellQuoted(store)
        )
    }
}

extension QueueStatistics {
    /// Whether the oldest entry has waited longer than its limit allows.
    fileprivate func isTooOld(_ clock: StoreClock, _ now: Timestamp) -> Bool {
        guard let most = limits.ageMaxMilliseconds, let oldestEnqueuedAt else { return false }
        let age = clock.referenceTime(for: oldestEnqueuedAt, now: now).milliseconds(since: oldestEnqueuedAt)
        return age > Int64(clamping: most)
    }
}
