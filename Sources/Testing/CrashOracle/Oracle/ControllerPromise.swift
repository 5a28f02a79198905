package import Holdfast
private import ReplayFormat
private import ReplayStore

/// The controller's own state: everything that its calls change, except for entries.
///
/// The epoch, regions, roles, states, limits and pauses are encoded in one string, which is only tested for equality.
package struct ControllerPromise: Sendable, Hashable {
    /// The settings of a queue that calls can change.
    struct Settings: Sendable, Hashable {
        var limits = QueueLimits.unlimited
        /// The reason for the pause of its replay; nil if it is not paused.
        var pause: String?

        init() {}

        init(_ queue: QueueStatistics) {
            limits = queue.limits
            pause = queue.isPaused ? queue.pauseReason : nil
        }

        var text: String {
            let most = [limits.entriesMax, limits.bytesMax, limits.ageMaxMilliseconds].map { $0.map { "\($0)" } ?? "-" }
            let reason = pause.map { "paused." + String($0.map { $0 == " " ? "_" : $0 }) } ?? "-"
            return (most + [limits.overflow.name, reason]).joined(separator: "/")
        }
    }

    package let text: String

    package init(text: String) { self.text = text }

    init(epoch: UInt64, configuration: FailoverConfiguration, statuses: [RegionStatus], queues: [RegionID: Settings]) {
        let regions = statuses.map { status in
            let settings = queues[status.region]?.text ?? "no-queue"
            return "\(status.region)/\(status.role.rawValue)/\(status.state.rawValue)/\(settings)"
        }
        let others = queues.keys.filter { key in !statuses.contains { $0.region == key } }.sorted()
        let names = configuration.regions.map(\.rawValue).joined(separator: "+")
        text = (["\(epoch)", names] + regions + others.map { "\($0)/alone" }).joined(separator: ",")
    }

    init(_ machine: FailoverMachine, _ queues: [RegionID: Settings]) {
        let configuration = machine.configuration
        self.init(epoch: machine.epoch, configuration: configuration, statuses: machine.statuses, queues: queues)
    }

    /// Reads the state of a controller.
    package init(_ controller: RegionFailoverController) async throws(HoldfastError) {
        self.init(
            epoch: controller.epoch,
            configuration: controller.configuration,
            statuses: controller.statuses,
            queues: Self.settings(try await controller.statistics())
        )
    }

    static func settings(_ queues: [QueueStatistics]) -> [RegionID: Settings] {
        [RegionID: Settings](uniqueKeysWithValues: queues.map { ($0.region, Settings($0)) })
    }

    /// Encodes each event as a token without spaces, and without its timestamp.
    ///
    /// It leaves out events that no call causes: those of a queue that becomes empty or drops entries.
    package static func words(_ events: [FailoverEvent]) -> [String] {
        events.compactMap { event in
            let more: [String]
            switch event.kind {
            case .replayed, .resyncNeeded: return nil
            case .demoted(let epoch): more = ["\(epoch)"]
            case .promoted(let replaced, let epoch, let pending), .switchedOver(let replaced, let epoch, let pending):
                more = ["\(replaced)", "\(epoch)", "\(pending.entries)"]
            case .readmitted(let forced): more = ["\(forced)"]
            case .configured(let added, let removed):
                more = [added, removed].map { $0.map(\.rawValue).joined(separator: "+") }
            default: more = []
            }
            return ([event.name, event.region?.rawValue ?? "-"] + more).joined(separator: "/")
        }
    }
}

/// The controller's state in a store.
struct StoredController: Sendable {
    var promise: ControllerPromise
    /// The encoded events that the history still retains.
    var words: [String]
    /// Whether the history still has every event.
    var isWhole: Bool
    /// Whether the history is full.
    var isFull: Bool
}

extension StoredController {
    /// Reads the store at `path`, as of its last commit.
    init(storeAt path: String) throws(HoldfastError) {
        self = try StoreReader.open(path).withSnapshot { (view) throws(HoldfastError) in
            let rows = try view.regionRows()
            let machine = try MachineRows.load(rows.map(\.0), rows: try view.machineRows())
            let history = try view.history()
            return StoredController(
                promise: ControllerPromise(
                    epoch: machine.epoch,
                    configuration: machine.configuration,
                    statuses: machine.regions,
                    queues: ControllerPromise.settings(rows.map { QueueStatistics($0.0, $0.1) })
                ),
                words: ControllerPromise.words(history.map(\.event)),
                isWhole: history.first.map { $0.number == 1 } ?? true,
                isFull: history.count == machine.configuration.historyCapacity
            )
        }
    }

    /// Whether the history equals `all`, apart from older events that were evicted because it was full.
    func has(_ all: [String]) -> Bool {
        isWhole ? words == all : isFull && words.count <= all.count && words[...] == all.suffix(words.count)
    }
}

/// The controller state that a ``CrashVerifier`` expects in the store.
struct ControllerAccount: Sendable {
    /// A call in flight, which may or may not have taken effect.
    private struct Call: Sendable {
        var after: ControllerPromise
        var words: [String]
    }

    private var known: ControllerPromise?
    private var words: [String] = []
    private var underway: Call?
    private(set) var violations = ConservationViolations()
    /// The number of calls that were in flight when their process died: not applied (`old`), and applied (`new`).
    private(set) var settled = (old: 0, new: 0)

    mutating func apply(_ event: CrashEvent) {
        switch event {
        case .controlling(let before, let after, let words):
            // A call from an earlier process is still unresolved. If the new call starts from the state that it
            // predicted, it took effect.
            if let call = underway, call.after == before { end(call) }
            if let known { expect(known, before, "before a call, and no call was made since") }
            known = before
            underway = Call(after: after, words: words)
        case .controlled(let now, let words):
            guard let call = underway else { return }
            expect(call.after, now, "after a call")
            if call.words != words { note("the events of a call are \(words), and should be \(call.words)") }
            end(Call(after: now, words: words))
        default: break
        }
    }

    private mutating func end(_ call: Call) {
        known = call.after
        words += call.words
        underway = nil
    }

    private mutating func expect(_ wanted: ControllerPromise, _ found: ControllerPromise, _ when: String) {
        if wanted != found { note("\(found.text) \(when), where it should be \(wanted.text)") }
    }

    private mutating func note(_ detail: String) { violations.add(.controller, nil, nil) { detail } }

    /// Compares the store with the expected state, and decides whether the call in flight happened.
    mutating func compare(_ found: StoredController) {
        defer { (known, underway) = (found.promise, nil) }
        guard let known else {
            words = found.words
            return
        }
        if let call = underway, call.after != known || !call.words.isEmpty {
            if found.promise == call.after, found.has(words + call.words) {
                settled.new += 1
                words += call.words
                return
            }
            settled.old += 1
        }
        let pending = underway.map { ", or \($0.after.text) with \($0.words)" } ?? ""
        if found.promise != known {
            note("\(found.promise.text) is stored, where it should be \(known.text)\(pending)")
        }
        if !found.has(words) {
            note("the history has \(found.words.suffix(8)), where it should end with \(words.suffix(8))\(pending)")
            words = found.words
        }
    }
}
