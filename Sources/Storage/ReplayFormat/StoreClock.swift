private import HoldfastBytes
package import RegionFailover

/// The row `clock` of the superblock, which derives the store's time from the machine's clocks.
///
/// The boot clock measures the time since the machine started. It is monotonic and shared by all processes. Until the
/// next reboot, the store's time is the boot clock plus a constant offset, so a step of the wall clock has no effect.
/// After a reboot only the wall clock is available, and it may be wrong. The store's time jumps forward to it, but the
/// jump does not count towards the age of queued entries, so a wrong clock cannot expire them.
package struct StoreClock: Sendable, Hashable {
    /// One reading of the machine's clocks.
    package struct Reading: Sendable {
        /// The boot ID; nil if the system does not provide one.
        package var boot: String?
        /// Milliseconds since the machine started.
        package var elapsed: Int64
        /// The wall clock.
        package var wall: Timestamp

        package init(boot: String?, elapsed: Int64, wall: Timestamp) {
            self.boot = boot
            self.elapsed = elapsed
            self.wall = wall
        }
    }

    /// The boot ID that ``zero`` belongs to; empty if the system does not provide one.
    package var boot: String
    /// The store's time at the moment when the machine booted, that is, the offset that is added to the boot clock.
    package var zero: Timestamp
    /// When the store's time last jumped.
    ///
    /// The age of entries that were queued before this jump does not include ``skipped`` and ``corrected``.
    package var changed: Timestamp
    /// The milliseconds by which the wall clock advanced across reboots and that no operator has confirmed yet.
    package var skipped: Int64 = 0
    /// The milliseconds by which the store's time was stepped to catch up with the wall clock; they never count as age.
    package var corrected: Int64 = 0
    /// How many milliseconds the store's time was behind the wall clock, as last recorded.
    package var behind: Int64 = 0
    /// Whether the store's time was set back since the store last had neither entries nor dead letters.
    ///
    /// If so, an entry can have an earlier enqueue time than the entries before it.
    package var isSetBack = false

    /// The clock of a new store.
    package init(_ reading: Reading) {
        boot = reading.boot ?? ""
        zero = reading.wall.advanced(by: -reading.elapsed)
        changed = reading.wall
    }

    /// The store's time when the boot clock is at `elapsed`.
    package func now(_ elapsed: Int64) -> Timestamp { zero.advanced(by: elapsed) }

    /// The value to use as the current time when computing the age of an entry that was queued at `time`.
    ///
    /// If the entry may predate the last jump of the store's time, the jumps are subtracted from `now`, because that
    /// time may not really have passed.
    package func referenceTime(for time: Timestamp, now: Timestamp) -> Timestamp {
        time < changed || isSetBack ? now.advanced(by: -skipped).advanced(by: -corrected) : now
    }
}

// MARK: - Restarts and jumps

extension StoreClock {
    /// A forward jump of the store's time to the wall clock after a reboot, which no monotonic clock can confirm.
    package struct ClockJump: Sendable, Hashable {
        package var from: Timestamp
        package var to: Timestamp
        package var milliseconds: Int64 { to.milliseconds(since: from) }

        /// Returns the deadline `end` of a replay pause, postponed so that this jump does not shorten the pause much.
        ///
        /// A jump of up to an hour leaves `end` unchanged, unless the jump alone would end the pause.
        package func postponed(_ end: Timestamp) -> Timestamp {
            guard end > from, end <= to || milliseconds > StoreClock.hour else { return end }
            return end.advanced(by: milliseconds)
        }
    }

    /// One minute in milliseconds: the tolerance below which a difference between two clocks is ignored.
    package static let minute: Int64 = 60_000
    private static let roundingMilliseconds: Int64 = 2
    private static let hour: Int64 = 3_600_000

    /// Returns the clock with which a store resumes when it is opened, and the jump across a reboot if there was one.
    ///
    /// `known` is the stored row, or nil if there is none yet. `stored` is the controller's time as last stored, and
    /// `slack` is how far that can lag behind the last time that callers saw. `oldest` is when the oldest entry was
    /// queued, or nil if all queues are empty.
    package static func resumed(
        _ known: StoreClock?,
        stored: Timestamp,
        slack: Int64 = 0,
        oldest: Timestamp?,
        _ reading: Reading
    ) -> (clock: StoreClock, leap: ClockJump?) {
        if let known, known.boot == reading.boot {
            let from = known.now(reading.elapsed)
            guard from < stored else { return (known, nil) }
            // A program that ignores this row has stored a later wall-clock time. Step forward to it, because the
            // store's time must never go backwards on its own.
            return (
                known.jumped(to: stored, corrected: stored.milliseconds(since: from), oldest: oldest, reading: reading),
                nil
            )
        }
        let from = max(stored.advanced(by: slack), known?.changed ?? stored)
        let leap = ClockJump(from: from, to: max(from, reading.wall))
        let before = known ?? StoreClock(reading)
        // Without a boot ID, a reboot cannot be distinguished from a restart of the process, so only a difference of
        // more than an hour counts as a jump.
        guard leap.milliseconds > (reading.boot == nil ? hour : 0) else {
            var clock = before
            (clock.boot, clock.zero) = (reading.boot ?? "", leap.to.advanced(by: -reading.elapsed))
            return (clock, nil)
        }
        let corrected = min(before.behind, leap.milliseconds)
        var clock = before.jumped(to: leap.to, corrected: corrected, oldest: oldest, reading: reading)
        if oldest != nil { clock.skipped = clock.skipped.addingClamped(leap.milliseconds - corrected) }
        return (clock, leap)
    }

    /// Returns the clock after the store's time has jumped to `now`; `step` milliseconds are added to `corrected`.
    private func jumped(
        to now: Timestamp,
        corrected step: Int64,
        oldest: Timestamp?,
        reading: Reading
    ) -> StoreClock {
        var clock = StoreClock(reading)
        (clock.zero, clock.changed) = (now.advanced(by: -reading.elapsed), now)
        guard let oldest else { return clock }
        // Carry over the age adjustments of the previous jump only if entries from before that jump may still be
        // queued.
        if oldest < changed || isSetBack { (clock.skipped, clock.corrected) = (skipped, corrected) }
        clock.isSetBack = isSetBack
        clock.corrected = clock.corrected.addingClamped(step)
        return clock
    }

    /// Returns the clock with its current lag behind the wall clock; nil if the lag changed by at most a minute.
    ///
    /// The lag is recorded so that it is not counted as age when the store's time jumps to the wall clock after a
    /// reboot.
    package func updatingLag(wall: Timestamp, now: Timestamp) -> StoreClock? {
        let behind = max(0, wall.milliseconds(since: now))
        guard behind.distance(to: self.behind).magnitude > Self.minute else { return nil }
        var clock = self
        clock.behind = behind
        return clock
    }

    /// Returns the clock after an operator has confirmed that the machine's wall clock is correct.
    ///
    /// The skipped time has then really passed, and counts as age. The store's lag behind the wall clock does not
    /// count, because it only means that entries were stamped too early.
    package func accepting(_ reading: Reading) -> StoreClock {
        let now = now(reading.elapsed)
        var clock = StoreClock(reading)
        // Both clocks are read in whole milliseconds. That rounding is no reason to set the store's time back.
        let ahead = now.milliseconds(since: reading.wall)
        if (1...Self.roundingMilliseconds).contains(ahead) { clock.zero = zero }
        clock.isSetBack = isSetBack || ahead > Self.roundingMilliseconds
        if reading.wall > now {
            clock.corrected = corrected.addingClamped(reading.wall.milliseconds(since: now))
        } else {
            // The store's time moves back to the wall clock. Deduct the step first from the time that was skipped
            // across reboots, and any remainder from the earlier forward corrections.
            clock.changed = min(changed, reading.wall)
            clock.corrected = corrected - min(corrected, max(0, now.milliseconds(since: reading.wall) - skipped))
        }
        return clock
    }
}

extension Int64 {
    /// The sum, limited to the range of the type.
    fileprivate func addingClamped(_ other: Int64) -> Int64 {
        Timestamp(milliseconds: self).advanced(by: other).milliseconds
    }
}

// MARK: - The row

extension StoreClock {
    /// The row's fields, without the checksum.
    package func encoded() -> [UInt8] {
        var bytes: [UInt8] = []
        for value in [zero.milliseconds, changed.milliseconds, skipped, corrected, behind] {
            bytes.append(bigEndian: value)
        }
        bytes.append(isSetBack ? 1 : 0)
        return bytes + boot.utf8
    }

    /// Decodes the fields that ``encoded()`` has written.
    package init(decoding fields: Span<UInt8>) throws(FormatError) {
        var reader = ByteReader(fields)
        zero = Timestamp(milliseconds: try reader.signed("clock's zero"))
        changed = Timestamp(milliseconds: try reader.signed("clock's change"))
        skipped = try reader.signed("skipped time")
        corrected = try reader.signed("corrected time")
        behind = try reader.signed("time behind")
        guard min(skipped, corrected, behind) >= 0 else { throw FormatError("the clock has a negative difference") }
        isSetBack = try reader.flag("set back")
        let name = try reader.array(reader.remaining, "boot")
        boot = String(decoding: name, as: UTF8.self)
        guard Array(boot.utf8) == name else { throw FormatError("the name of the boot is not UTF-8") }
    }
}
