import HoldfastCore
import HoldfastTextFormats

/// Appends the batches of `append` to the store, and reports their outcome in terms of the input.
struct BatchAppender: Sendable {
    var regions: [RegionID]
    var ifEpoch: UInt64?
    /// Whether acknowledgements are printed; cleared if the reader closes the pipe, while the appends continue.
    var printsAcks: Bool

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
        return try await store.append(content, members, as: requeue)
    }

    /// Appends a batch and, with `--print-acks`, prints its receipts at once, since the producer may wait for them.
    func commit(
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
