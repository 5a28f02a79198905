import FoundationEssentials
import Glibc
import HTTPTransport
import HoldfastCore
import HoldfastPlatform
import HoldfastTextFormats

/// One run of `append`: reads the input, commits it in batches, and accounts for every object on failure.
final class AppendRun {
    typealias Outcome = (read: UInt64, malformed: UInt64, totals: [AppendCommits.Total], order: AppendOrder?)

    /// Without `--batch`, a partial batch is committed after 200 ms without input, or once the batch is 1000 ms old.
    private static let (pauseMilliseconds, ageMilliseconds): (Int64, Int64) = (200, 1000)
    /// The number of writes in a full batch without `--batch`.
    private static let batchEntries = 256

    private let command: Append
    private var source: ObjectReader
    private let isStream: Bool
    private var decoder: InputWrites
    private let unqueued = UnqueuedInput()
    private let store: AppendStore
    private let commits: AppendCommits
    /// The queue from which `holdfast replay --exec` delivers the input; nil for any other input.
    private let sender: DeliveryPath?
    /// The check of old writes; nil with `--force`.
    private let order: AppendOrder?
    private let interruption: Interruption
    /// The object that has been read, but not yet added to a batch.
    private var current: InputObject?
    private var read: UInt64 = 0
    private var hasMixedQueues = false

    init(_ command: Append, _ source: ObjectReader) async {
        (self.command, self.source, isStream) = (command, source, source.isStream)
        decoder = InputWrites(incarnation: command.incarnation, ignoresIdentities: command.asNew)
        let running = AppendCommits.Running(nil)
        interruption = await Interruption { _ in
            // Give the running commit time to finish, so that its outcome is known. Then cancel it, since a service can
            // hang.
            Task {
                try await Task.sleep(for: .seconds(5))
                running.withLock { $0?.cancel() }
            }
        }
        store = AppendStore(command.argument.path, interruption)
        let appender = BatchAppender(
            regions: command.regions,
            ifEpoch: command.epoch.ifEpoch,
            printsAcks: command.printAcks
        )
        sender = command.asNew ? nil : System.variable(DeliveryPath.variable).map(DeliveryPath.init)
        // A delivery has the order of its queue.
        order =
            command.force || sender != nil
            ? nil : AppendOrder(command.regions, asNew: command.asNew, incarnation: command.incarnation)
        commits = AppendCommits(appender: appender, store: store, running: running, order: order) { [unqueued] in
            unqueued.add($0)
        }
    }

    func run() async throws -> Outcome {
        // The sender keeps a refused batch, so this input need not be saved.
        if let sender { try checkIsNoLoop(from: sender) }
        let malformed: UInt64
        do {
            // If the input is a pipe, check the regions through a read-only view. The producer may be a `drain` of the
            // same store, which holds the write lock until its output has been read.
            let state = isStream ? try command.argument.openReader().state() : try await store.openIfNeeded().state()
            for region in command.regions { try state.check(region, command.argument.store) }
            // A caller can have consumed the beginning of a redirected file, which the check would read again.
            let isAtStart = inputPath != "/dev/stdin" || lseek(STDIN_FILENO, 0, SEEK_CUR) == 0
            if !isStream, isAtStart { try Self.checkHasOneQueue(inputPath) }
            if let file = command.file, source.size != nil {
                try await order?.check(file: file, in: try await store.openIfNeeded())
            }
            malformed = try await appendAll()
        } catch {
            // Finish the running commit, so that its outcome is known and its acknowledgement is printed.
            var error = error
            do { try await commits.finish() } catch let earlier { error = earlier }
            await store.close()
            throw report(error)
        }
        await store.close()
        try checkDuplicates()
        return (read, malformed, commits.totals, order)
    }

    /// Refuses a delivery to the queue that sends it, which would ignore the writes as duplicates and then delete them.
    private func checkIsNoLoop(from sender: DeliveryPath) throws {
        let store = try command.argument.openReader().superblock().store
        guard let region = command.regions.first(where: { sender.appending($0, of: store).hasLoop }) else { return }
        throw Failure(
            .other,
            code: DeliveryPath.loopCode,
            "The writes come from this store's own queue of '\(region)', and stay queued there. Nothing was appended. "
                + "Let --exec append them to another store or region."
        )
    }

    // MARK: Reading

    /// The path under which the input can be opened again, unless it is a stream.
    private var inputPath: String { command.file.flatMap { $0 == "-" ? nil : $0 } ?? "/dev/stdin" }

    /// Refuses an export of several queues in advance, so that nothing is half done; other files are not read twice.
    private static func checkHasOneQueue(_ file: String) throws {
        // Only a regular file has a size. A terminal cannot be read twice.
        guard var reader = try? ObjectReader(file), reader.size != nil else { return }
        var decoder = InputWrites(ignoresIdentities: true)
        while let object = try reader.next() {
            do throws(MalformedLine) {
                _ = try decoder.decode(object)
                guard decoder.wasEntry else { return }
            } catch {
                if error.mixesQueues { throw mixedQueuesFailure(error, at: object, progress: "Nothing was queued.") }
            }
        }
    }

    private static func mixedQueuesFailure(_ fault: MalformedLine, at object: InputObject, progress: String) -> Failure
    {
        let place = object.place()
        return Failure(
            .damaged,
            code: "mixedQueues",
            "\(place.name): \(fault.reason). \(progress)",
            [("line", .unsigned(place.line))]
        )
    }

    private static var unfinishedAppend: Failure {
        Failure(
            .damaged,
            code: "malformedLine",
            "The input ends inside an append: its last write has \"continues\":true. Earlier batches are committed; "
                + "nothing of this batch is. Add the missing writes, or remove the unfinished append."
        )
    }

    /// Reads and commits the whole input, and returns the number of malformed objects that were skipped.
    private func appendAll() async throws -> UInt64 {
        var progress = Progress("writes", total: source.size)
        var skipped = try SkippedObjects(savingTo: command.rejected)
        var units = TimestampUnits()
        let batch = command.batch ?? Self.batchEntries
        let bytesMax = min(StoreLimits.callBytesMax, StoreLimits.fanOutBytesMax / command.regions.count)
        do {
            defer { progress.end() }
            while true {
                guard let object = source.nextBuffered() else {
                    if source.isAtEnd { break }
                    try await waitForInput()
                    try source.readPiece()
                    continue
                }
                guard let write = try parse(object, &skipped) else { continue }
                units.check(write.timestamp, object)
                // A commit is also limited in bytes, so submit the batch early if this write would exceed that limit.
                if commits.bytes + write.rawBytes > bytesMax {
                    current = object
                    try await commits.submitEndedAppends()
                    if commits.bytes + write.rawBytes > StoreLimits.callBytesMax { try await commits.submit() }
                    current = nil
                }
                commits.add(write, object, decoder, keepsText: isStream)
                read += 1
                progress.update(read, done: source.bytesRead)
                // A commit ends an append, so it waits for the end of the current one.
                if commits.isInsideAppend, commits.count == StoreLimits.callEntriesMax {
                    try await commits.submitEndedAppends()
                }
                guard commits.count >= batch, !commits.isInsideAppend || commits.count == StoreLimits.callEntriesMax
                else { continue }
                skipped.report()
                try checkSignal()
                try await commits.submit()
            }
            // An export can end inside an append, of which the next export has the rest.
            if commits.isInsideAppend, !decoder.wasEntry { throw Self.unfinishedAppend }
            try await commits.submit()
            try await commits.finish()
        } catch {
            try? skipped.end()
            throw error
        }
        try skipped.end()
        return skipped.count
    }

    /// Waits for more input; meanwhile commits the pending batch, and releases the store to other processes.
    private func waitForInput() async throws {
        var idle: Int64 = 0
        while true {
            try checkSignal()
            let isDue = idle >= Self.pauseMilliseconds || commits.ageMilliseconds >= Self.ageMilliseconds
            if command.batch == nil, isDue, !commits.isInsideAppend, !source.isReadable(within: 0) {
                try await commits.submit()
            }
            // The producer may be waiting for an acknowledgement, so report a failed commit before more input arrives.
            if idle > 0 { try await commits.finish() }
            if source.size == nil, idle > 0 || isStream, store.shouldYieldLock(idleMilliseconds: idle) {
                try await commits.finish()
                await store.yieldLock()
            }
            if source.isReadable(within: 50) { return }
            idle += 50
        }
    }

    private func checkSignal() throws {
        if interruption.signal != nil { throw CancellationError() }
    }

    /// Parses an object; returns nil for a malformed one that is skipped.
    private func parse(_ object: InputObject, _ skipped: inout SkippedObjects) throws -> InputWrite? {
        let fault: MalformedLine
        do throws(MalformedLine) {
            return try decoder.decode(object)
        } catch {
            fault = error
        }
        current = object
        if fault.mixesQueues {
            hasMixedQueues = true
            let progress =
                commits.count == read
                ? "Nothing was queued."
                : "Earlier batches are committed. If they are from another region's queue, remove them with "
                    + "'holdfast drop', and append the right export with --as-new: the queue remembers the dropped "
                    + "identities, and would skip those writes as duplicates."
            throw Self.mixedQueuesFailure(fault, at: object, progress: progress)
        }
        // A missing --incarnation affects all lines, so skipping them would skip the whole input.
        if command.skipMalformed, !fault.lacksIncarnation, !object.hidesOthers, !commits.isInsideAppend {
            try skipped.add(object, fault)
            current = nil
            return nil
        }
        let again = commits.resumeAdvice(after: object.place())
        let advice: String =
            if fault.lacksIncarnation {
                "Add --incarnation N to the command, for objects without an incarnation."
            } else if object.hidesOthers {
                "More objects may follow on the same line, so it cannot be skipped on its own. Correct it and \(again)."
            } else if commits.isInsideAppend {
                "It belongs to an append of several writes, so it cannot be skipped on its own. Correct it and \(again)."
            } else {
                "Correct it and \(again), or skip such lines with --skip-malformed."
            }
        let place = object.place(line: fault.line)
        throw Failure(
            fault.lacksIncarnation ? .usage : .damaged,
            code: fault.lacksIncarnation ? "usage" : "malformedLine",
            "\(place.name): \(fault.reason). Earlier batches are committed; nothing of this batch is. \(advice)",
            [("line", .unsigned(place.line))] + (place.object.map { [("object", .unsigned($0))] } ?? [])
        )
    }

    // MARK: Failures

    /// Saves the piped input that was not queued, and returns the error to show to the user.
    private func report(_ error: any Error) -> any Error {
        var failure = HoldfastTool.failure(for: (error as? HoldfastError)?.at(command.argument.store) ?? error)
        if (error as? HoldfastError)?.code == .orderUnknown { order?.hasRefused = true }
        var interrupted: Interrupted?
        if let signal = interruption.signal, error is CancellationError || failure.status == .inUse {
            interrupted = Interrupted(by: signal, commits.progressText, [("committed", commits.committed.json)])
            failure = interrupted?.failure ?? failure
        }
        if isStream, !Append.isRunByReplay {
            for object in commits.uncommitted + (current.map { [$0] } ?? []) { unqueued.add(object) }
            let waits = !command.printAcks && (interrupted == nil || decoder.wasEntry)
            unqueued.addRest(of: &source, hasEntries: decoder.wasEntry, waits: waits)
        } else {
            unqueued.discard()
        }
        let saved = unqueued.finish(reportingIn: &failure)
        let force = command.force || adviseOnOrder(saved: saved, in: &failure)
        // The saved rest of a mixed input may consist of another region's entries, so no command is suggested for it.
        // Nor is one after a refusal because of the order, which it would only repeat.
        if let path = saved, !hasMixedQueues, order?.hasRefused != true {
            // A proxy would refuse batches of the same size again.
            let isTooLarge = (error as? HoldfastError)?.field == NodeClient.proxyLimit
            let smaller = isTooLarge ? " --batch \(max(1, (self.command.batch ?? Self.batchEntries) / 8))" : ""
            let command = commandLine(for: path, command.regions, asNew: command.asNew, force: force) + smaller
            if failure.next == nil { failure.next = command } else { failure.append("Queue it later with: \(command)") }
        }
        interrupted?.failure = failure
        return interrupted ?? failure
    }

    /// Explains how to resume with old writes, and returns whether the rest of the input may skip the check of the order.
    ///
    /// The resumed command would take the writes that this one has queued for newer values of their keys. This command
    /// therefore checks the order of the remaining input in advance.
    ///
    /// `saved`: The file with the rest of a pipe.
    private func adviseOnOrder(saved: String?, in failure: inout Failure) -> Bool {
        // The same file can be appended again as it is, if its writes keep their identities.
        guard command.asNew || isStream, let order, order.hasComparedQueues, commits.committed > 0 else { return false }
        guard let file = isStream ? saved : inputPath else { return false }
        guard order.accepts(file: file) else {
            failure.append(
                "The rest of the input has not passed the check for newer writes. Compare it with the queue yourself, "
                    + "because it needs --force if it shares a key with the part that is now queued."
            )
            return false
        }
        failure.append(
            "The rest of the input has passed the check for newer writes, so append it with --force, before anything "
                + "else writes its keys."
        )
        // The forced command will not warn.
        for region in command.regions {
            if let warning = order.warning(for: region, count: max(read, commits.committed + unqueued.count)) {
                failure.append(warning)
            }
        }
        return true
    }

    /// Throws if exported entries were ignored as duplicates by a queue from which `drain` may have removed them.
    ///
    /// The region might then never receive those writes. The queues' `drained` counters are read only after the input
    /// has ended, because a `drain` that feeds the pipe removes its entries before it closes the pipe.
    private func checkDuplicates() throws {
        guard unqueued.count > 0 else { return try checkIsNoReturn() }
        let queues = try? command.argument.openReader().state().queues
        let drained = commits.totals.filter { total in
            total.duplicates > 0 && queues?.first { $0.region == total.region }?.drained != 0
        }.map(\.region)
        guard !drained.isEmpty else { return try checkIsNoReturn() }
        var failure = Failure(
            .other,
            code: "drainedDuplicates",
            "Of \(counted(read, "write")), \(unqueued.count) had been queued for \(drained.map(\.rawValue).text) "
                + "before, and were not queued again. However, 'drain' has removed entries from that queue, so the "
                + "region may never receive these writes. Unless it already has them or they are still queued, append "
                + "them with --as-new."
        )
        let path = unqueued.finish(reportingIn: &failure)
        failure.next = path.map { commandLine(for: $0, drained, asNew: true, force: false) }
        throw failure
    }

    /// Throws if a delivery has brought this store's own writes back to a queue that has ignored them as duplicates.
    private func checkIsNoReturn() throws {
        // A named file is no delivery: it still exists afterwards, and an operator may append it twice.
        let isDelivery = sender != nil || unqueued.count > 0 && (isStream || command.file ?? "-" == "-")
        guard isDelivery, commits.totals.contains(where: { $0.duplicates > 0 }) else { return unqueued.discard() }
        let returned = try command.argument.openReader().withSnapshot { [totals = commits.totals] view in
            totals.first { view.hasAssigned(anyOf: $0.duplicateOrigins) }
        }
        guard let region = returned?.region else { return unqueued.discard() }
        var failure = Failure(.other, code: DeliveryPath.loopCode, DeliveryPath.returnText(region))
        if !isStream || Append.isRunByReplay { unqueued.discard() }
        unqueued.finish(reportingIn: &failure)
        throw failure
    }

    /// The command that queues the file at `path`.
    private func commandLine(for path: String, _ regions: [RegionID], asNew: Bool, force: Bool) -> String {
        let identity =
            (asNew ? ["--as-new"] : command.incarnation.map { ["--incarnation \($0)"] } ?? [])
            + (force ? ["--force"] : [])
        let guarded = command.epoch.ifEpoch.map { ["--if-epoch \($0)"] } ?? []
        let options = regions.map { "--region \($0)" } + identity + guarded
        let words = ["holdfast append", shellQuoted(command.argument.path.given)] + options + [shellQuoted(path)]
        return words.joined(separator: " ")
    }
}
