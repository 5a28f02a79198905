package import HoldfastCore
private import ReplayFormat
private import ReplayStore

/// A comparable summary of a controller's state, without the entries of its queues.
///
/// The epoch, regions, roles, states, limits and pauses are encoded in one string, which is only tested for equality.
package struct ExpectedController: Sendable, Hashable {
    /// The limits of a queue, and whether its replay is paused.
    struct Settings: Sendable, Hashable {
        var limits = QueueLimits.unlimited
        /// The reason why the queue's replay is paused; nil if it is not paused.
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
    /// It omits `replayed` and `resyncNeeded`, which result from a queue becoming empty or dropping entries, and so
    /// cannot be predicted from a controller call.
    package static func tokens(for events: [FailoverEvent]) -> [String] {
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

/// The controller's state and event history, as read from a store on disk.
struct StoredController: Sendable {
    var promise: ExpectedController
    /// The encoded events that the history still retains.
    var words: [String]
    /// Whether the history still begins with event number 1, which means that no event has been evicted.
    var isWhole: Bool
    /// Whether the history has reached its capacity, so that each new event evicts the oldest one.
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
                promise: ExpectedController(
                    epoch: machine.epoch,
                    configuration: machine.configuration,
                    statuses: machine.regions,
                    queues: ExpectedController.settings(rows.map { QueueStatistics($0.0, $0.1) })
                ),
                words: ExpectedController.tokens(for: history.map(\.event)),
                isWhole: history.first.map { $0.number == 1 } ?? true,
                isFull: history.count == machine.configuration.historyCapacity
            )
        }
    }

    /// Whether the stored history equals the expected events `all`, or is full and equals the newest of them.
    func historyMatches(_ all: [String]) -> Bool {
        isWhole ? words == all : isFull && words.count <= all.count && words[...] == all.suffix(words.count)
    }
}

/// The controller state that a ``CrashVerifier`` expects in the store.
struct ControllerAccount: Sendable {
    /// The predicted result of a controller call that has started, and may or may not have taken effect.
    private struct Call: Sendable {
        var after: ExpectedController
        var words: [String]
    }

    private var known: ExpectedController?
    private var words: [String] = []
    private var underway: Call?
    private(set) var violations = ConservationViolations()
    /// The numbers of controller calls that were interrupted by a crash, by their result.
    ///
    /// `old` counts those that left the stored state unchanged, and `new` counts those that took effect.
    private(set) var interrupted = (old: 0, new: 0)

    mutating func apply(_ event: CrashEvent) {
        switch event {
        case .controlling(let before, let after, let words):
            // A call of an earlier process may still be unresolved. That call took effect if the new call starts from
            // the state that was predicted for the earlier one.
            if let call = underway, call.after == before { end(call) }
            if let known { expect(known, before, "before a call, and no call was made since") }
            known = before
            underway = Call(after: after, words: words)
        case .controlled(let now, let words):
            guard let call = underway else { return }
            expect(call.after, now, "after a call")
            if call.words != words { addViolation("the events of a call are \(words), and should be \(call.words)") }
            end(Call(after: now, words: words))
        default: break
        }
    }

    private mutating func end(_ call: Call) {
        known = call.after
        words += call.words
        underway = nil
    }

    private mutating func expect(_ wanted: ExpectedController, _ found: ExpectedController, _ when: String) {
        if wanted != found { addViolation("\(found.text) \(when), where it should be \(wanted.text)") }
    }

    private mutating func addViolation(_ detail: String) { violations.add(.controller, in: nil, at: nil) { detail } }

    /// Compares the stored state with the expected one, and determines whether an interrupted call took effect.
    mutating func compare(_ found: StoredController) {
        defer { (known, underway) = (found.promise, nil) }
        guard let known else {
            words = found.words
            return
        }
        if let call = underway, call.after != known || !call.words.isEmpty {
            if found.promise == call.after, found.historyMatches(words + call.words) {
                interrupted.new += 1
                words += call.words
                return
            }
            interrupted.old += 1
        }
        let pending = underway.map { ", or \($0.after.text) with \($0.words)" } ?? ""
        if found.promise != known {
            addViolation("\(found.promise.text) is stored, where it should be \(known.text)\(pending)")
        }
        if !found.historyMatches(words) {
            addViolation(
                "the history has \(found.words.suffix(8)), where it should end with \(words.suffix(8))\(pending)"
            )
            words = found.words
        }
    }
}
