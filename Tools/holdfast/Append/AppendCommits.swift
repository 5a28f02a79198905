import Holdfast
import HoldfastPlatform
import HoldfastTextFormats

/// Pipelines the commits of `append`: one batch is committed while the next one is read.
///
/// Only one commit is in flight at a time, so the queue and the acknowledgements keep the order of the input.
final class AppendCommits {
    /// The totals of the append receipts that one region has had so far.
    struct Total: Sendable {
        var region: RegionID
        var accepted: UInt64 = 0
        var duplicates: UInt64 = 0
        var dropped: UInt64 = 0
        var positions: ClosedRange<UInt64>?

        fileprivate mutating func add(_ receipt: AppendReceipt) {
            accepted += UInt64(receipt.accepted)
            duplicates += UInt64(receipt.duplicates.count)
            dropped += receipt.dropped
            if receipt.accepted > 0 { positions = (positions?.lowerBound ?? receipt.first)...receipt.through }
        }
    }

    /// The writes of one commit, with the location of each in the input.
    struct Batch: Sendable {
        var known: [OutstandingWrite] = []
        /// Writes without an identity; a batch fills either this array or `known`, not both.
        var new: [NewWrite] = []
        var places: [InputPlace] = []
        /// Set if any of the writes has been in a queue before.
        var requeue: Requeue?
        /// Those of the writes that `--as-new` must check.
        var old: [AppendOrder.OldWrite] = []
    }

    /// Holds the task of the commit in flight, if there is one, so that the signal handler can cancel it.
    typealias Running = Lock<Task<(receipts: [AppendReceipt], isPipeClosed: Bool), any Error>?>

    /// An input object that is retained until its write is durable, so that it can be saved if the commit fails.
    ///
    /// `index` is the write's index in its batch, and `isEntry` says whether the object is an exported queue entry.
    private typealias Kept = (index: Int, object: InputObject, isEntry: Bool)

    private var call: AppendCall
    private let store: AppendStore
    private let running: Running
    private let order: AppendOrder?
    private let onDuplicateEntry: (InputObject) -> Void
    private(set) var totals: [Total]
    /// The batch that is being filled, the elapsed time in milliseconds at its first write, and its raw size.
    private var batch = Batch()
    private var begunAt: Int64 = 0
    private(set) var bytes = 0
    /// The retained input objects of the batch in flight (or whose commit failed), and of the batch being filled.
    private var kept: (submitted: [Kept], next: [Kept]) = ([], [])
    /// How many writes have been submitted and how many committed, each with the input location of the last one.
    private var submitted: (count: UInt64, last: InputPlace?) = (0, nil)
    private var finished: (count: UInt64, last: InputPlace?) = (0, nil)

    /// Creates the pipeline, which passes each exported queue entry that a region deduplicates to `onDuplicateEntry`.
    init(
        call: AppendCall,
        store: AppendStore,
        running: Running,
        order: AppendOrder?,
        onDuplicateEntry: @escaping (InputObject) -> Void
    ) {
        (self.call, self.store, self.running, self.onDuplicateEntry) = (call, store, running, onDuplicateEntry)
        self.order = order
        totals = call.regions.map { Total(region: $0) }
    }

    var count: Int { batch.places.count }
    /// How long the first write of the next batch has waited.
    var ageMilliseconds: Int64 { count == 0 ? 0 : System.elapsedMilliseconds - begunAt }
    /// The number of writes in finished commits.
    var committed: UInt64 { finished.count }
    /// The retained input objects whose writes have not been committed.
    var uncommitted: [InputObject] { (kept.submitted + kept.next).map(\.object) }
    /// Whether the writes have no identity, so that a second run would queue them twice.
    private var areNew = false

    /// Describes what has been committed and how to resume; the text follows a colon in a message.
    var progressText: String {
        guard let last = finished.last else { return "nothing was queued." }
        let next =
            areNew
            ? "Continue with only the input after it: these writes have no identity, and would be queued twice."
            : "It is safe to run the same input again."
        return "\(counted(committed, "write is", "writes are")) queued, through \(last.name.lowercased()). \(next)"
    }

    /// Adds a write to the batch that is being filled.
    ///
    /// The input `object` is retained until the commit if `keepsText` is true, or if the `decoder` that has just read
    /// it says that it is an exported queue entry.
    func add(_ write: InputWrite, _ object: InputObject, _ decoder: InputWrites, keepsText: Bool) {
        if count == 0 { begunAt = System.elapsedMilliseconds }
        let (isEntry, old) = (decoder.wasEntry, AppendOrder.oldWrite(write, object, decoder))
        if batch.requeue == nil, decoder.hasOldWrites || old != nil { batch.requeue = Requeue() }
        if let old { batch.old.append(old) }
        if isEntry || keepsText { kept.next.append((count, object, isEntry)) }
        switch write {
        case .known(let write): batch.known.append(write)
        case .new(let write):
            batch.new.append(write)
            areNew = true
        }
        batch.places.append(object.place())
        bytes += write.rawBytes
    }

    /// Advice on how to resume after malformed input at `place`, as part of a sentence.
    func resumeAdvice(after place: InputPlace) -> String {
        let first = batch.places.first ?? place
        return areNew && first.line > 1
            ? "run the input from \(first.name.lowercased()) on" : "run the same input again"
    }

    /// Waits for the previous commit, then starts to commit the batch that has been filled, unless it is empty.
    func submit() async throws {
        try await finish()
        guard count > 0 else { return }
        let access = try await store.openIfNeeded()
        try await order?.check(batch.old, in: access, progress: progressText)
        if batch.old.contains(where: \.isEntry) {
            // Without a source, a later retry or move would take the new positions for the order of these writes. The
            // numbers are consecutive, so that the store records the whole input as one run.
            batch.requeue = Requeue(sources: [Requeue.Source(.unknown(at: submitted.count + 1), count: UInt32(count))])
        }
        let commit = Task { [call, batch] in try await call.commit(batch, to: access) }
        running.withLock { $0 = commit }
        submitted = (submitted.count + UInt64(count), batch.places.last)
        kept = (submitted: kept.next, next: [])
        batch = Batch()
        bytes = 0
    }

    /// Waits for the commit in flight, if there is one, and adds its receipts to the totals.
    func finish() async throws {
        guard let commit = running.withLock({ $0 }) else { return }
        defer { running.withLock { $0 = nil } }
        let response: (receipts: [AppendReceipt], isPipeClosed: Bool)
        do {
            response = try await commit.value
        } catch let unprinted as Failure {
            // The writes are queued; only printing their acknowledgement has failed.
            kept.submitted = []
            throw unprinted
        }
        let duplicates = Set(response.receipts.flatMap(\.duplicates))
        for item in kept.submitted where item.isEntry && duplicates.contains(item.index) {
            onDuplicateEntry(item.object)
        }
        (kept.submitted, finished) = ([], submitted)
        if response.isPipeClosed { call.printsAcks = false }
        for index in totals.indices { totals[index].add(response.receipts[index]) }
    }
}

/// The parameters with which each batch is appended.
struct AppendCall: Sendable {
    var regions: [RegionID]
    var ifEpoch: UInt64?
    /// Whether acknowledgements are printed; cleared if the reader closes the pipe, while the appends continue.
    var printsAcks: Bool
    private let requeued = RequeuedAppend()

    init(regions: [RegionID], ifEpoch: UInt64?, printsAcks: Bool) {
        (self.regions, self.ifEpoch, self.printsAcks) = (regions, ifEpoch, printsAcks)
    }

    /// Sends a batch, and returns the response.
    private func send(_ batch: AppendCommits.Batch, to store: StoreAccess) async throws(HoldfastError) -> ControlMessage
    {
        let members: JSONFields = ["regions": regions, "epoch": ifEpoch]
        let content: ControlMessage.Content = batch.new.isEmpty ? .writes(batch.known) : .new(batch.new)
        guard let requeue = batch.requeue else {
            return try await store.respond(to: ControlMessage("append", members, content))
        }
        return try await requeued.send(content, members, requeue, to: store)
    }

    /// Appends a batch and, with `--print-acks`, prints its receipts at once, since the producer may wait for them.
    fileprivate func commit(
        _ batch: AppendCommits.Batch,
        to store: StoreAccess
    ) async throws -> (receipts: [AppendReceipt], isPipeClosed: Bool) {
        let places = batch.places
        do {
            guard case .appended(let receipts) = try FailoverOutcome(try await send(batch, to: store)),
                receipts.count == regions.count
            else { throw FailoverOutcome.wrong }
            return (receipts, printsAcks ? try !print(receipts, through: batch.new.isEmpty ? nil : places.last) : false)
        } catch var failure as Failure {
            if let first = places.first, let last = places.last {
                let those = first == last ? "\(first.name) is" : "\(Self.range(first, last)) are"
                failure.message += " \(those) queued nevertheless\(first.line > 1 ? ", as are all lines before" : "")."
            }
            failure.message +=
                batch.new.isEmpty
                ? " It is safe to run the same input again: accepted writes are not queued twice."
                : " Continue with only the input after them: these writes have no identity, and would be queued twice."
            throw failure
        } catch let error as HoldfastError {
            throw withInputLines(error.at(StoreLocation(store.path).store), places, areNew: !batch.new.isEmpty)
        }
    }

    /// Rewrites the error so that it refers to input lines instead of indices in the append call.
    private func withInputLines(_ error: HoldfastError, _ places: [InputPlace], areNew: Bool) -> HoldfastError {
        guard let first = places.first, let last = places.last else { return error }
        let those = first == last ? "\(first.name) was not" : "None of \(Self.range(first, last).lowercased()) was"
        let before = first.line > 1 ? "; the earlier lines are queued" : ""
        let next = first.line > 1 && areNew ? ". Next time, give only the input from \(first.name.lowercased()) on" : ""
        var named = error
        named.message = error.text.rendered { words, meaning in
            switch meaning {
            case .nothingQueued: "\(those) queued\(before)\(next)"
            case .place: ""
            case .difference(let earlier) where places.indices.contains(earlier):
                "It differs from \(places[earlier].name.lowercased())"
            default: words
            }
        }
        if error.limit?.isDeterministic == true {
            named.message += " 'holdfast replay' delivers a queue, and 'holdfast region limits' changes the limits."
        }
        if error.code == .outcomeUnknown {
            let those = first == last ? "\(first.name) is" : "\(Self.range(first, last)) are"
            named.message += " \(those) either queued or not\(first.line > 1 ? "; the lines before are queued" : "")."
            if areNew { named.message += " 'holdfast records --reverse' shows the newest entries." }
        }
        if let index = error.index, places.indices.contains(index) {
            named.message = "\(places[index].name): \(named.message.prefix(1).uppercased())\(named.message.dropFirst())"
        }
        return named
    }

    /// Names a range of the input at the beginning of a sentence, such as "Lines 3 to 7".
    private static func range(_ first: InputPlace, _ last: InputPlace) -> String {
        first.object == nil && last.object == nil
            ? "Lines \(first.line) to \(last.line)" : "\(first.name) to \(last.name.lowercased())"
    }

    /// Prints one line for each receipt in one system call; returns false when the reader has closed the pipe.
    ///
    /// `last`: The location in the input after which a killed run must resume; nil if the input can be repeated.
    private func print(_ receipts: [AppendReceipt], through last: InputPlace?) throws -> Bool {
        let output = Output()
        for receipt in receipts {
            let members = JSON.members([
                "region": receipt.region.json, "first": receipt.first.json, "through": receipt.through.json,
                "accepted": receipt.accepted.json, "duplicates": receipt.duplicates.count.json,
                "dropped": receipt.dropped > 0 ? receipt.dropped.json : nil, "line": last?.line.json,
                "object": last?.object?.json,
            ])
            try output.line(.object(members))
        }
        do {
            try output.flush()
            return true
        } catch is ClosedPipe {
            return false
        }
    }
}
