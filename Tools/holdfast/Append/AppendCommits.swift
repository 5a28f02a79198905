import HoldfastCore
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
        /// The origins of the duplicates.
        var duplicateOrigins: Set<RegionID> = []

        fileprivate mutating func add(_ receipt: AppendReceipt, for writes: [OutstandingWrite]) {
            for index in receipt.duplicates where index < writes.count { duplicateOrigins.insert(writes[index].origin) }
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
        /// Those of the writes whose order must be checked.
        var old: [AppendOrder.OldWrite] = []
    }

    /// Holds the task of the commit in flight, if there is one, so that the signal handler can cancel it.
    typealias Running = Lock<Task<(receipts: [AppendReceipt], isPipeClosed: Bool), any Error>?>

    /// An input object that is retained until its write is durable, so that it can be saved if the commit fails.
    ///
    /// `index` is the write's index in its batch, and `isEntry` says whether the object is an exported queue entry.
    private typealias Kept = (index: Int, object: InputObject, isEntry: Bool)

    private var appender: BatchAppender
    private let store: AppendStore
    private let running: Running
    private let order: AppendOrder?
    private let onDuplicateEntry: (InputObject) -> Void
    private(set) var totals: [Total]
    /// The batch that is being filled, the elapsed time in milliseconds at its first write, and its raw size.
    private var batch = Batch()
    private var begunAt: Int64 = 0
    private(set) var bytes = 0
    /// Whether the last write has said that the next one belongs to the same append.
    private(set) var isInsideAppend = false
    /// How much of the batch belongs to appends that have ended.
    private var ended = (writes: 0, old: 0, bytes: 0)
    /// The retained input objects of the batch in flight (or whose commit failed), and of the batch being filled.
    private var kept: (submitted: [Kept], next: [Kept]) = ([], [])
    /// The writes of the batch in flight, if they have identities.
    private var submittedWrites: [OutstandingWrite] = []
    /// How many writes have been submitted and how many committed, each with the input location of the last one.
    private var submitted: (count: UInt64, last: InputPlace?) = (0, nil)
    private var finished: (count: UInt64, last: InputPlace?) = (0, nil)

    /// Creates the pipeline, which passes each exported queue entry that a region deduplicates to `onDuplicateEntry`.
    init(
        appender: BatchAppender,
        store: AppendStore,
        running: Running,
        order: AppendOrder?,
        onDuplicateEntry: @escaping (InputObject) -> Void
    ) {
        (self.appender, self.store, self.running, self.onDuplicateEntry) = (appender, store, running, onDuplicateEntry)
        self.order = order
        totals = appender.regions.map { Total(region: $0) }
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
        isInsideAppend = decoder.continues == true
        if isEntry || keepsText { kept.next.append((count, object, isEntry)) }
        switch write {
        case .known(var write):
            write.endsAppend = !isInsideAppend
            batch.known.append(write)
        case .new(var write):
            write.endsAppend = !isInsideAppend
            batch.new.append(write)
            areNew = true
        }
        batch.places.append(object.place())
        bytes += write.rawBytes
        if !isInsideAppend { ended = (count, batch.old.count, bytes) }
    }

    /// Advice on how to resume after malformed input at `place`, as part of a sentence.
    func resumeAdvice(after place: InputPlace) -> String {
        let first = batch.places.first ?? place
        return areNew && submitted.count > 0
            ? "run the input from \(first.name.lowercased()) on" : "run the same input again"
    }

    /// Waits for the previous commit, then starts to commit the batch that has been filled, unless it is empty.
    func submit() async throws {
        try await finish()
        guard count > 0 else { return }
        let access = try await store.openIfNeeded()
        try await order?.check(batch.old, in: access, progress: progressText)
        if !batch.new.isEmpty, batch.old.contains(where: \.isEntry) {
            // Without a source, a later retry or move would take the new positions for the order of these writes. The
            // numbers are consecutive, so that the store records the whole input as one run.
            batch.requeue = Requeue(sources: [Requeue.Source(.unknown(at: submitted.count + 1), count: UInt32(count))])
        }
        if let checks = try await order?.checks(for: batch.old, in: access, progress: progressText) {
            batch.requeue?.checks = checks
        }
        let commit = Task { [appender, batch] in try await appender.commit(batch, to: access) }
        running.withLock { $0 = commit }
        submitted = (submitted.count + UInt64(count), batch.places.last)
        submittedWrites = batch.known
        kept = (submitted: kept.next, next: [])
        batch = Batch()
        bytes = 0
        ended = (0, 0, 0)
    }

    /// Like ``submit()``, but keeps the writes of an unfinished append for the next batch, so that it is not split.
    func submitEndedAppends() async throws {
        guard ended.writes > 0 else { return }
        let (open, start, openBytes) = (batch, ended, bytes - ended.bytes)
        let openKept = kept.next.filter { $0.index >= start.writes }
        batch.known = Array(open.known.prefix(start.writes))
        batch.new = Array(open.new.prefix(start.writes))
        batch.places = Array(open.places.prefix(start.writes))
        batch.old = Array(open.old.prefix(start.old))
        kept.next.removeLast(openKept.count)
        // Also after a failure, which saves the input that is kept.
        defer { kept.next += openKept.map { ($0.index - start.writes, $0.object, $0.isEntry) } }
        try await submit()
        batch.known = Array(open.known.dropFirst(start.writes))
        batch.new = Array(open.new.dropFirst(start.writes))
        batch.places = Array(open.places.dropFirst(start.writes))
        batch.old = Array(open.old.dropFirst(start.old))
        if count > 0 { batch.requeue = open.requeue }
        bytes = openBytes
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
        order?.record(response.receipts)
        let duplicates = Set(response.receipts.flatMap(\.duplicates))
        for item in kept.submitted where item.isEntry && duplicates.contains(item.index) {
            onDuplicateEntry(item.object)
        }
        (kept.submitted, finished) = ([], submitted)
        if response.isPipeClosed { appender.printsAcks = false }
        for index in totals.indices { totals[index].add(response.receipts[index], for: submittedWrites) }
    }
}
