import HoldfastTesting
import RegionFailover
import ReplayFormat
import TestSupport
import Testing

/// A machine with the true time, and the readings of its clocks.
private struct Machine {
    var truth: Int64 = 1_700_000_000_000
    var elapsed: Int64 = 1000
    var boot = 1
    /// How far the wall clock is ahead of the truth.
    var wallError: Int64 = 0

    var reading: StoreClock.Reading {
        StoreClock.Reading(boot: "\(boot)", elapsed: elapsed, wall: Timestamp(milliseconds: truth + wallError))
    }
}

/// A store as its clock sees it: a stored time, and entries.
private struct ClockedStore {
    struct Entry {
        var stamp: Timestamp
        var truth: Int64
        /// The highest age that the entry may seem to have.
        ///
        /// This is the time for which the machine ran, or the true age once the clock was accepted.
        var most: Int64 = 0
    }

    var clock: StoreClock
    var stored: Timestamp
    var entries: [Entry] = []

    init(_ machine: Machine) {
        clock = StoreClock(machine.reading)
        stored = clock.now(machine.elapsed)
    }

    /// Opens the store, and makes a commit.
    mutating func open(_ machine: Machine) {
        let oldest = entries.first?.stamp
        clock = StoreClock.resumed(clock, stored: stored, oldest: oldest, machine.reading).clock
        stored = clock.now(machine.elapsed)
        clock = clock.updatingLag(wall: machine.reading.wall, now: stored) ?? clock
    }
}

@Suite("The store's clock", .throttled) struct StoreClockTests {
    private static let hour: Int64 = 3_600_000

    @Test(
        "no entry seems older than the machine ran, or than its true age once the right time was accepted",
        arguments: 0..<200 as Range<UInt64>
    )
    func ages(seed: UInt64) {
        var random = SplitMix64(seed: seed)
        var machine = Machine()
        var store = ClockedStore(machine)
        for step in 1...40 {
            let span = Int64.random(in: 1...300, using: &random) * Self.hour
            switch Int.random(in: 0..<7, using: &random) {
            case 0, 1:
                (machine.truth, machine.elapsed) = (machine.truth + span, machine.elapsed + span)
                for index in store.entries.indices { store.entries[index].most += span }
            case 2: machine.wallError = [0, span, -span].randomElement(using: &random) ?? 0
            case 3:
                // The clock is set right before the restart, and the store has seen that.
                machine.wallError = 0
                store.open(machine)
                (machine.truth, machine.elapsed, machine.boot) = (machine.truth + span, 0, machine.boot + 1)
                machine.wallError = [0, 0, span * 30, -span].randomElement(using: &random) ?? 0
            case 4: store.entries = Array(store.entries.dropFirst())
            case 5:
                machine.wallError = 0
                store.open(machine)
                store.clock = store.clock.accepting(machine.reading)
                store.stored = store.clock.now(machine.elapsed)
                #expect(store.stored == machine.reading.wall)
                for index in store.entries.indices {
                    store.entries[index].most = machine.truth - store.entries[index].truth
                }
            default:
                // A program that does not know the clock's row.
                store.stored = max(store.stored, machine.reading.wall)
            }
            let before = store.stored
            store.open(machine)
            #expect(store.stored >= before)
            if Bool.random(using: &random) { store.entries.append(.init(stamp: store.stored, truth: machine.truth)) }
            for entry in store.entries {
                let present = store.clock.referenceTime(for: entry.stamp, now: store.stored)
                // Smaller differences between the clocks are not recorded, so allow a minute for each restart.
                let most = entry.most + Int64(machine.boot) * StoreClock.minute
                #expect(present.milliseconds(since: entry.stamp) <= most, "step \(step)")
            }
        }
    }

    @Test("without a restart, the store's clock follows the machine, whatever the wall clock is set to")
    func sameBoot() {
        var machine = Machine()
        var store = ClockedStore(machine)
        let began = store.stored
        for error in [365 * 24 * Self.hour, -24 * Self.hour, 0] {
            machine.wallError = error
            machine.elapsed += 1000
            store.open(machine)
        }
        #expect(store.stored.milliseconds(since: began) == 3000)
    }

    @Test("after a restart, the store's clock takes the wall clock's time, but never goes back by itself")
    func restart() {
        var machine = Machine()
        var store = ClockedStore(machine)
        (machine.boot, machine.elapsed, machine.truth) = (2, 0, machine.truth + 24 * Self.hour)
        store.open(machine)
        #expect(store.stored == machine.reading.wall)
        let before = store.stored
        (machine.boot, machine.wallError) = (3, -365 * 24 * Self.hour)
        store.open(machine)
        #expect(store.stored == before)
    }

    @Test("the row of the store's clock is decoded as it was encoded") func row() throws {
        var clock = StoreClock(Machine().reading)
        (clock.skipped, clock.corrected, clock.behind, clock.isSetBack) = (1, 2, 3, true)
        #expect(try StoreClock(decoding: clock.encoded().span) == clock)
        #expect(throws: FormatError.self) { try StoreClock(decoding: Array(clock.encoded().prefix(40)).span) }
        clock.skipped = -1
        #expect(throws: FormatError.self) { try StoreClock(decoding: clock.encoded().span) }
    }

    @Test("every step back of the store's time is recorded", arguments: [1, 2, 3, 50_000] as [Int64])
    func smallStepBack(behind: Int64) {
        var machine = Machine()
        let before = StoreClock(machine.reading)
        machine.wallError = -behind
        let after = before.accepting(machine.reading)
        #expect(after.isSetBack == (after.now(machine.elapsed) < before.now(machine.elapsed)))
        #expect(after.isSetBack == (behind > 2))
    }
}
