import ArgumentParser
import Holdfast
import TextFormats

struct Get: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "get",
        abstract: "Print one entry with its value.",
        discussion: """
            Works while another process has the store open.

            Example:
              holdfast get ./store --region eu-west-1 --position 17 --values utf8
            """
    )

    @OptionGroup var argument: StorePath
    @Option(help: "The region whose queue has the entry.", completion: .regions, transform: regionArgument)
    var region: RegionID
    @Option(help: "The entry's position.")
    var position: UInt64
    @Option(help: "How the value is printed: hex, base64 or utf8.")
    var values = ValueForm.base64
    @OptionGroup var format: FormatOption

    func validate() throws {
        try values.checkCarriesBytes("get")
        guard position > 0 else { throw ValidationError("Positions start at 1.") }
    }

    func run() throws {
        let reader = try argument.openReader()
        let (row, beyond) = try reader.look(at: region) { (view, row) throws(HoldfastError) in
            (row, try view.blockBeyond(row))
        }
        let queue = QueueReader(reader, region, row, beyond: beyond)
        guard position >= queue.head, position < queue.end else {
            if position >= queue.end, let failure = queue.failureBeyond(argument.store) { throw failure }
            throw absent(queue)
        }
        var entry: QueueEntry?
        var damage: String?
        try queue.forward(position...position) { block in
            switch block {
            case .entries(let entries): entry = entries.first { $0.position == position } ?? entry
            case .damaged(let first, let reason): damage = "the block at position \(first): \(reason)"
            case .gap: break
            }
            return entry == nil
        }
        guard let entry else {
            guard let damage else { throw try whyNot(queue) }
            throw Failure.damaged(
                argument.store,
                "Position \(position) of region '\(region)' cannot be read: \(damage)."
            )
        }
        try format.forObject.print(entry.json(region, values), entry.cells(region, values))
    }

    /// The error for a position that was queued and is not found.
    private func whyNot(_ queue: QueueReader) throws(HoldfastError) -> Failure {
        let gaps = try queue.gaps()
        if !gaps.missing(in: position...position).isEmpty {
            return .missing(region, [position...position], argument.store, " Why is not recorded.")
        }
        guard gaps.left(in: position...position).isEmpty else { return absent(queue) }
        return absent(
            "was lost, and is listed by 'holdfast lost'.",
            next: "holdfast lost \(shellQuoted(argument.store)) --region \(region)"
        )
    }

    /// The error for a position that has left the queue, or has not been used yet.
    private func absent(_ queue: QueueReader) -> Failure {
        let held = queue.head == queue.end ? "nothing" : "positions \(queue.head) to \(queue.end - 1)"
        let what = position >= queue.end ? "has not been used yet" : "has left the queue"
        return absent("\(what); the queue has \(held).", next: "holdfast queues \(shellQuoted(argument.store))")
    }

    private func absent(_ what: String, next: String) -> Failure {
        Failure(
            .notFound,
            "Position \(position) of region '\(region)' \(what)",
            next: next,
            [("region", region.json), ("position", position.json)]
        )
    }
}

extension ValueForm {
    /// Refuses a form that omits the bytes, for a verb that needs them.
    func checkCarriesBytes(_ verb: String) throws {
        guard carriesBytes else {
            throw ValidationError("'\(verb)' always prints the value: --values must be hex, base64 or utf8.")
        }
    }
}
