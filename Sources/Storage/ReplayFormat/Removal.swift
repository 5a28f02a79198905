private import HoldfastBytes
package import RegionFailover

/// An operator's removal of entries from a queue, as the history shows it.
///
/// The row `removals` of the superblock holds the most recent ones. They are not events, because a new kind of event
/// would break programs that switch exhaustively over the existing kinds.
package struct Removal: Sendable, Hashable {
    package enum Action: UInt8, Sendable, CaseIterable {
        case drop = 1
        case park = 2
        /// The entries were moved to another queue.
        case move = 3

        package var name: String { String(describing: self) }
    }

    /// The operator's request; a large removal takes several transactions, which all carry the same request.
    package struct Intent: Sendable, Hashable {
        package var region: RegionID
        package var queue: UInt32
        package var action: Action
        /// The first and the last selected position.
        package var positions: ClosedRange<UInt64>
        /// The name of the queue to which entries are moved, in at most 255 bytes; empty for the other actions.
        package var target: String
        package var cause: LeadCause

        package init(
            _ action: Action,
            _ region: RegionID,
            queue: UInt32,
            positions: ClosedRange<UInt64>,
            target: String = "",
            cause: LeadCause
        ) {
            (self.action, self.region, self.queue, self.positions) = (action, region, queue, positions)
            (self.target, self.cause) = (LeadCause.truncated(target), cause)
        }
    }

    package static let key = Key.text("removals")
    /// The maximum number of removals that the row keeps.
    static let countMax = 128

    package var intent: Intent
    package var at: Timestamp
    /// The number of the first event after this removal, which gives it a place in the history.
    package var nextEvent: UInt64
    /// How many entries have been removed so far.
    package var entries: UInt64

    package init(_ intent: Intent, at time: Timestamp, nextEvent: UInt64, entries: UInt64) {
        (self.intent, at, self.nextEvent, self.entries) = (intent, time, nextEvent, entries)
    }

    func encoded() -> [UInt8] {
        var bytes = intent.encoded()
        bytes.append(bigEndian: at.milliseconds)
        bytes.append(bigEndian: nextEvent)
        bytes.append(bigEndian: entries)
        return bytes
    }

    init(_ reader: inout ByteReader) throws(FormatError) {
        intent = try Intent(&reader)
        at = Timestamp(milliseconds: try reader.signed("time"))
        nextEvent = try reader.number(UInt64.self, "event number")
        entries = try reader.number(UInt64.self, "entries")
    }
}

extension Removal.Intent {
    package func encoded() -> [UInt8] {
        var bytes = [action.rawValue]
        bytes.append(region: region)
        bytes.append(bigEndian: queue)
        bytes.append(range: positions)
        return bytes + [UInt8(target.utf8.count)] + target.utf8 + cause.encoded()
    }

    package init(_ reader: inout ByteReader) throws(FormatError) {
        guard let action = Removal.Action(rawValue: try reader.byte("action")) else {
            throw FormatError("the action of a removal is unknown")
        }
        self.action = action
        region = try reader.region("region")
        queue = try reader.number(UInt32.self, "queue")
        positions = try reader.range()
        target = try LeadCause.text(&reader)
        cause = try LeadCause(&reader)
    }
}

extension ClosedRange<UInt64> {
    /// The range with `offset` added to both ends; it saturates, because an operator can select an open-ended range.
    func shifted(by offset: UInt64) -> Self {
        (Swift.min(lowerBound, .max - offset) + offset)...(Swift.min(upperBound, .max - offset) + offset)
    }
}

extension [ClosedRange<UInt64>] {
    /// Adds a position above all existing ones, extending the last range if it is adjacent or else starting a new
    /// range.
    package mutating func extend(by position: UInt64) {
        guard let last, last.upperBound + 1 == position else { return append(position...position) }
        self[count - 1] = last.lowerBound...position
    }
}

extension [UInt8] {
    /// Appends both ends of a range.
    package mutating func append(range: ClosedRange<UInt64>) {
        append(bigEndian: range.lowerBound)
        append(bigEndian: range.upperBound)
    }
}

extension ByteReader {
    package mutating func range() throws(FormatError) -> ClosedRange<UInt64> {
        let (first, last) = (try number(UInt64.self, "first"), try number(UInt64.self, "last"))
        guard first <= last else { throw FormatError("a range ends before it begins") }
        return first...last
    }
}
