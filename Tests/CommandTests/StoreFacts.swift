import Holdfast
import HoldfastTesting
import ReplayFormat
import ReplayStore

@testable import HoldfastTool

/// What a store holds, as a text for each fact, such as "k7=v7" for "eu entry 7".
///
/// Two stores with the same facts have the same entries, dead letters, lost ranges, settings and roles.
struct StoreFacts: Sendable {
    private var texts: [String: String]

    subscript(_ fact: String) -> String? {
        get { texts[fact] }
        set { texts[fact] = newValue }
    }

    /// The store of a `Service`, as the service's calls were acknowledged.
    static let worked: StoreFacts = {
        var facts = new
        for number in 11...20 { facts["eu entry \(number)"] = "k\(number)=v\(number)" }
        facts["eu entry 21"] = "k3=v3"
        facts["eu entry 22"] = "k21=v21"
        for number in [7, 9] { facts["eu dead \(number)"] = "k\(number)=v\(number)" }
        facts["eu lost 5...5"] = "discarded"
        for number in 4...21 { facts["ap entry \(number)"] = "k\(number)=v\(number)" }
        facts["ap lost 1...3"] = "dropped"
        facts["ap needs a resync"] = "yes"
        facts["ap limits"] = "18 entries, dropOldest"
        facts["sa paused"] = "moved"
        facts["us role"] = "demotedPrimary, recovering"
        facts["eu role"] = "promotedSecondary, healthy"
        facts["epoch"] = "2"
        return facts
    }()

    private static let derivedEpoch = "derived from the time"

    /// A new store.
    static let new = StoreFacts(texts: [
        "epoch": "1", "us role": "primary, healthy", "eu role": "secondary, healthy", "ap role": "secondary, healthy",
        "sa role": "secondary, healthy",
    ])

    private init(texts: [String: String]) { self.texts = texts }

    /// Reads the store at `path`.
    init(_ path: String) throws {
        texts = try StoreReader.open(path).withSnapshot { (view) throws(HoldfastError) in
            let state = try StoreState(view)
            var texts = ["epoch": state.machine.epoch < 1 << 40 ? "\(state.machine.epoch)" : Self.derivedEpoch]
            for (status, queue) in state.regions {
                let (region, limits) = (status.region, queue.limits)
                texts["\(region) role"] = "\(status.role), \(status.state)"
                texts["\(region) paused"] = queue.isPaused ? queue.pauseReason : nil
                texts["\(region) needs a resync"] = queue.needsResync ? "yes" : nil
                texts["\(region) limits"] = limits.entriesMax.map { "\($0) entries, \(limits.overflow)" }
                texts["\(region) rate"] = try view.replaySettings(region).entriesPerSecondMax.map { "\($0)" }
            }
            return texts
        }
        for (region, queue) in try QueueContents.read(storeAt: path) {
            let gap = try Self.positionGap(of: region, in: path)
            for entry in queue.entries { texts["\(region) entry \(entry.position - gap)"] = Self.text(entry.write) }
            for letter in queue.deadLetters {
                texts["\(region) dead \(letter.position - gap)"] = Self.text(letter.write)
            }
            for range in queue.departures {
                let positions = range.positions.lowerBound - gap...range.positions.upperBound - gap
                texts["\(region) lost \(positions)"] = range.reason
            }
        }
    }

    /// How far restores have shifted a queue's positions, which the facts leave out.
    static func positionGap(of region: RegionID, in path: String) throws -> UInt64 {
        try StoreReader.open(path).withSnapshot { (view) throws(HoldfastError) in
            (try view.regionRow(region)?.startPosition ?? 1) - 1
        }
    }

    mutating func removeEntries(_ positions: ClosedRange<Int>, of region: String) {
        for position in positions { texts["\(region) entry \(position)"] = nil }
    }

    /// Makes the facts those of a restored store, in which every region may lack writes.
    mutating func loseLaterWrites() {
        for region in ["us", "eu", "ap", "sa"] { texts["\(region) needs a resync"] = "yes" }
        texts["epoch"] = Self.derivedEpoch
    }

    private static func text(_ write: OutstandingWrite) -> String {
        "\(write.keyText)=\(String(decoding: write.value, as: UTF8.self))"
    }

    /// The facts that differ, for a message.
    func differences(from expected: StoreFacts) -> [String] {
        Set(texts.keys).union(expected.texts.keys).sorted().compactMap { fact in
            guard texts[fact] != expected[fact] else { return nil }
            return "\(fact) is \(texts[fact] ?? "missing"), not \(expected[fact] ?? "missing")"
        }
    }
}
