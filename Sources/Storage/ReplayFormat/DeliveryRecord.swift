private import HoldfastBytes
package import RegionFailover

/// What the store knows about the deliveries to one region: a row of the table `controller`.
package struct DeliveryRecord: Sendable, Hashable {
    /// The record that the region has given a receipt over HTTP.
    ///
    /// Only its presence matters. The fields serve the probation of command version 12, whose log entries must keep
    /// their effect.
    package struct Receipts: Sendable, Hashable {
        /// A hash of the URL, or 0.
        package var address: UInt64
        /// When the first receipt was acknowledged.
        package var since: Timestamp
        /// Whether the probation is over.
        package var areDemanded = false
    }

    /// Why the region has not taken the entry at the head of its queue.
    package struct Failure: Sendable, Hashable {
        package let position: UInt64
        package let at: Timestamp
        /// The error with the receiver's response, which can quote the user's data.
        package let text: String

        /// The maximum length of ``text``, in bytes of UTF-8.
        private static let bytesMax = 1024

        /// Creates a failure, and truncates a text that is too long.
        package init(position: UInt64, at time: Timestamp, text: String) {
            (self.position, at, self.text) = (position, time, LeadCause.truncated(text, to: Self.bytesMax))
        }
    }

    /// The last write that the region has confirmed; nil if it has confirmed none since its last resync.
    package var confirmed: WriteIdentity?
    /// How often `clear-resync` has forgotten ``confirmed``, which invalidates the responses that were under way.
    package var resyncs: UInt32 = 0
    /// Set once the region has given a receipt, after which it owes one for every batch over HTTP.
    package var receipts: Receipts?
    /// The last position that may have reached the region with the key of an earlier dead letter.
    ///
    /// It is nil if an earlier release has made the dead letters, so that any position may have left in that way.
    package var overtakenThrough: UInt64?
    package var failure: Failure?
    /// The position before which the entries are older than a write that the queue lacks; nil if there is no such write.
    ///
    /// If they were delivered after a copy of the data, they would overwrite its newer values.
    package var hole: UInt64?
    /// The outbox plugs that have requested leases for the region since its last resync.
    package var outboxes = KnownOutboxes()

    /// The length of a URL's probation under command version 12.
    private static let probationMilliseconds: Int64 = 600_000

    package init() {}

    /// Takes note of a response that has counted as a delivery.
    ///
    /// `keepsReceipts`: False under command version 12, in which another URL or a missing receipt restarts the record.
    package mutating func add(_ report: DeliveryReport, keepsReceipts: Bool, now: Timestamp) {
        if let write = report.confirmed, report.resyncs == resyncs { confirmed = write }
        guard let address = report.address else { return }
        if keepsReceipts {
            if report.confirmed != nil { recordReceipt(now: now) }
            return
        }
        guard report.confirmed != nil else {
            receipts = nil
            return
        }
        var known = receipts.flatMap { $0.address == address ? $0 : nil } ?? Receipts(address: address, since: now)
        if now.milliseconds(since: known.since) >= Self.probationMilliseconds { known.areDemanded = true }
        receipts = known
    }

    /// Records that the region has given a receipt over HTTP.
    package mutating func recordReceipt(now: Timestamp) {
        receipts = receipts ?? Receipts(address: 0, since: now, areDemanded: true)
    }

    /// Records that the queue lacks a write which is newer than its entries before `position`.
    package mutating func addHole(before position: UInt64) { hole = max(hole ?? 0, position) }

    /// Records that the region's data has been replaced with a copy.
    ///
    /// `isForced`: Whether the outboxes that were refused are accepted beside the known ones.
    package mutating func recordResync(isForced: Bool) {
        // The copy has replaced the region's record of the writes that it has applied.
        confirmed = nil
        resyncs &+= 1
        // It also has the missing writes, which a retry of an earlier dead letter would overwrite.
        if let hole = hole.take() { overtakenThrough = overtakenThrough.map { max($0, hole) } }
        outboxes.reset(keepingAll: isForced)
    }

    /// The fields of the row, without the checksum.
    package func encoded() -> [UInt8] {
        var bytes = [UInt8](bigEndian: resyncs)
        bytes.append(optional: confirmed) { $0.append(identity: $1) }
        bytes.append(optional: receipts) { bytes, receipts in
            bytes.append(bigEndian: receipts.address)
            bytes.append(bigEndian: receipts.since.milliseconds)
            bytes.append(receipts.areDemanded ? 1 : 0)
        }
        bytes.append(optional: overtakenThrough) { $0.append(bigEndian: $1) }
        bytes.append(optional: failure) { $0 += $1.encoded() }
        bytes.append(optional: hole) { $0.append(bigEndian: $1) }
        return bytes + outboxes.encoded()
    }

    package init(decoding fields: Span<UInt8>) throws(FormatError) {
        var reader = ByteReader(fields)
        resyncs = try reader.number(UInt32.self, "resyncs")
        if try reader.flag("confirmed") { confirmed = try reader.identity() }
        if try reader.flag("receipts") {
            receipts = Receipts(
                address: try reader.number(UInt64.self, "address"),
                since: Timestamp(milliseconds: try reader.signed("since")),
                areDemanded: try reader.flag("demanded")
            )
        }
        if try reader.flag("overtaken") { overtakenThrough = try reader.number(UInt64.self, "overtaken") }
        if try reader.flag("failure") { failure = try Failure(&reader) }
        if try reader.flag("hole") { hole = try reader.number(UInt64.self, "hole") }
        outboxes = try KnownOutboxes(&reader)
        try reader.end("the row of the deliveries")
    }
}

extension DeliveryRecord.Failure {
    package func encoded() -> [UInt8] {
        var bytes = [UInt8](bigEndian: position)
        bytes.append(bigEndian: at.milliseconds)
        bytes.append(varint: UInt64(text.utf8.count))
        return bytes + text.utf8
    }

    package init(_ reader: inout ByteReader) throws(FormatError) {
        position = try reader.number(UInt64.self, "position")
        at = Timestamp(milliseconds: try reader.signed("time"))
        let length = try reader.length("text length", limit: Self.bytesMax)
        guard let text = String(validating: try reader.array(length, "text"), as: UTF8.self) else {
            throw FormatError("the text of a failure is not UTF-8")
        }
        self.text = text
    }
}

/// What a replay has learned from the delivery of a batch, which it reports with the acknowledgement.
package struct DeliveryReport: Sendable, Hashable {
    /// The batch's last write, if the region has given a receipt for it.
    package var confirmed: WriteIdentity?
    /// The value of ``DeliveryRecord/resyncs`` when the batch was read.
    package var resyncs: UInt32
    /// If this and ``confirmed`` are set, the receipt came over HTTP; only command version 12 reads the value.
    package var address: UInt64?
    /// The ``RegionRow/deadLetterGeneration`` at which the batch has overtaken no dead letter; nil if it may have.
    package var heldBackAt: UInt64?

    package init(confirmed: WriteIdentity?, resyncs: UInt32, address: UInt64?, heldBackAt: UInt64?) {
        (self.confirmed, self.resyncs, self.address, self.heldBackAt) = (confirmed, resyncs, address, heldBackAt)
    }

    package func encoded() -> [UInt8] {
        var bytes: [UInt8] = []
        bytes.append(optional: confirmed) { $0.append(identity: $1) }
        bytes.append(bigEndian: resyncs)
        for number in [address, heldBackAt] { bytes.append(optional: number) { $0.append(bigEndian: $1) } }
        return bytes
    }

    package init(_ reader: inout ByteReader) throws(FormatError) {
        confirmed = try reader.flag("confirmed") ? try reader.identity() : nil
        resyncs = try reader.number(UInt32.self, "resyncs")
        address = try reader.flag("address") ? try reader.number(UInt64.self, "address") : nil
        heldBackAt = try reader.flag("held back") ? try reader.number(UInt64.self, "held back") : nil
    }
}

extension [UInt8] {
    /// Appends the byte 0, or the byte 1 followed by the value.
    package mutating func append<Value>(optional value: Value?, _ encode: (inout Self, Value) -> Void) {
        append(value == nil ? 0 : 1)
        if let value { encode(&self, value) }
    }

    fileprivate mutating func append(identity: WriteIdentity) {
        append(region: identity.origin)
        append(bigEndian: identity.incarnation)
        append(bigEndian: identity.sequence)
    }
}

extension ByteReader {
    fileprivate mutating func identity() throws(FormatError) -> WriteIdentity {
        WriteIdentity(
            origin: try region("origin"),
            incarnation: try number(UInt64.self, "incarnation"),
            sequence: try number(UInt64.self, "sequence")
        )
    }
}
