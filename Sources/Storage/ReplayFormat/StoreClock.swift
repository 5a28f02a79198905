private import Bytes
package import RegionFailover

/// Computes a store's time from the machine's clocks: the row `clock` of the superblock.
///
/// The boot clock counts the time since the machine started. It never goes back, and is the same for every process. So
/// until the next restart, the store's time is the boot clock plus a constant, and a change of the wall clock has no
/// effect. After a restart of the machine, only the wall clock shows the time. It may be wrong. So the store's time
/// jumps to it, but the entries do not get older by that jump.
package struct StoreClock: Sendable, Hashable {
    /// One reading of the machine's clocks.
    package struct Reading: Sendable {
        /// The name of the boot; nil if the system gives none.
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

    /// The name of the boot that ``zero`` belongs to; empty if the system gives none.
    package var boot: String
    /// The store's time when that boot clock was 0.
    package var zero: Timestamp
    /// When the store's time last jumped.
    ///
    /// The age of entries that were queued before does not include ``skipped`` and ``corrected``.
    package var changed: Timestamp
    /// By how many milliseconds the wall clock advanced over restarts of the machine, unless somebody has confirmed the
    /// clock since.
    package var skipped: Int64 = 0
    /// By how many milliseconds the store's time caught up with the wall clock; no entry has waited for them.
    package var corrected: Int64 = 0
    /// How far the store's time was behind the wall clock, as last recorded.
    package var behind: Int64 = 0
    /// Whether the time was set back since all queues were last empty.
    ///
    /// Then an entry can have an earlier time than the entries before it.
    package var isSetBack = false

    /// The clock of a new store.
    package init(_ reading: Reading) {
        boot = reading.boot ?? ""
        zero = reading.wall.advanced(by: -reading.elapsed)
        changed = reading.wall
    }

    /// The store's time when the boot clock is at `elapsed`.
    package func now(_ elapsed: Int64) -> Timestamp { zero.advanced(by: elapsed) }

    /// The time from which to compute the age of an entry that was queued at `time`.
    ///
    /// It excludes time that may not have passed.
    package func present(for time: Timestamp, now: Timestamp) -> Timestamp {
        time < changed || isSetBack ? now.advanced(by: -skipped).advanced(by: -corrected) : now
    }
}

// MARK: - Restarts and jumps

extension StoreClock {
    /// A jump of the store's time that no running clock has measured.
    package struct ClockJump: Sendable, Hashable {
        package var from: Timestamp
        package var to: Timestamp
        package var milliseconds: Int64 { to.milliseconds(since: from) }

        /// The new end of a pause that should end at `end`, so that the jump does not shorten it much.
        ///
        /// A jump of up to an hour does not change the end, unless the jump alone would end the pause.
        package func moved(_ end: Timestamp) -> Timestamp {
            guard end > from, end <= to || milliseconds > StoreClock.hour else { return end }
            return end.advanced(by: milliseconds)
        }
    }

    /// Smaller differences between two clocks are ignored.
    package static let minute: Int64 = 60_000
    private static let hour: Int64 = 3_600_000

    /// The clock with which a store continues when it is opened, and the jump over a restart of the machine, if there
    /// was one.
    ///
    /// `known`: The row of the store; nil for a store that has none yet.
    /// `stored`: The controller's time as it was last stored.
    /// `slack`: How far `stored` can be behind the last time that callers have seen.
    /// `oldest`: When the oldest entry was queued; nil if there is none.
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
            // A program that does not know this row has used the wall clock. The time must not go back by itself.
            return (known.moved(to: stored, corrected: stored.milliseconds(since: from), oldest, reading), nil)
        }
        let from = max(stored.advanced(by: slack), known?.changed ?? stored)
        let leap = ClockJump(from: from, to: max(from, reading.wall))
        let before = known ?? StoreClock(reading)
        // Without the name of the boot, a restart looks like the time between two calls. So only a long jump counts.
        guard leap.milliseconds > (reading.boot == nil ? hour : 0) else {
            var clock = before
            (clock.boot, clock.zero) = (reading.boot ?? "", leap.to.advanced(by: -reading.elapsed))
            return (clock, nil)
        }
        let corrected = min(before.behind, leap.milliseconds)
        var clock = before.moved(to: leap.to, corrected: corrected, oldest, reading)
        if oldest != nil { clock.skipped = clock.skipped.addingClamped(leap.milliseconds - corrected) }
        return (clock, leap)
    }

    /// The clock after its time has jumped to `now`.
    private func moved(
        to now: Timestamp,
        corrected step: Int64,
        _ oldest: Timestamp?,
        _ reading: Reading
    ) -> StoreClock {
        var clock = StoreClock(reading)
        (clock.zero, clock.changed) = (now.advanced(by: -reading.elapsed), now)
        guard let oldest else { return clock }
        // If no entry is left from before the previous jump, that jump does not matter.
        if oldest < changed || isSetBack { (clock.skipped, clock.corrected) = (skipped, corrected) }
        clock.isSetBack = isSetBack
        clock.corrected = clock.corrected.addingClamped(step)
        return clock
    }

    /// The clock with its present distance to the wall clock; nil if that has changed by no more than a minute.
    ///
    /// After a restart of the machine, the store's time jumps to the wall clock. No entry has waited for this distance.
    package func noting(wall: Timestamp, now: Timestamp) -> StoreClock? {
        let behind = max(0, wall.milliseconds(since: now))
        guard behind.distance(to: self.behind).magnitude > Self.minute else { return nil }
        var clock = self
        clock.behind = behind
        return clock
    }

    /// The clock after somebody has confirmed the machine's wall clock.
    ///
    /// Then the skipped time has really passed. The time that the store was behind has not: entries that were queued
    /// meanwhile have a time that is too early.
    package func accepting(_ reading: Reading) -> StoreClock {
        let now = now(reading.elapsed)
        var clock = StoreClock(reading)
        clock.isSetBack = isSetBack || now.milliseconds(since: reading.wall) > Self.minute
        if reading.wall > now {
            clock.corrected = corrected.addingClamped(reading.wall.milliseconds(since: now))
        } else {
            // The time that is taken back was skipped, or the clock was set forward by mistake.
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
