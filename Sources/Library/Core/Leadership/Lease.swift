package import HoldfastTextFormats
public import RegionFailover
public import ReplayFormat

/// The primary region and its epoch.
public struct Lead: Sendable, Hashable {
    /// The acting primary.
    public var region: RegionID
    /// The epoch in which the region is the primary; use it as a fencing token.
    public var epoch: UInt64

    /// Creates a value from a primary and its epoch.
    public init(region: RegionID, epoch: UInt64) { (self.region, self.epoch) = (region, epoch) }

    package init(_ machine: FailoverMachine) { self.init(region: machine.actingPrimary, epoch: machine.epoch) }

    package var jsonFields: JSONFields { ["actingPrimary": region, "epoch": epoch] }

    package init(_ members: JSONFields) throws(JSONError) {
        self.init(region: try members.required("actingPrimary"), epoch: try members.required("epoch"))
    }
}

/// One process's request for a lease, as ``LeadKeeper`` creates it.
///
/// Your transport may send it to the controller in any encoding.
public struct LeaseRequest: Sendable, Hashable {
    /// The region of the process.
    public var region: RegionID
    /// An ID of the process, unique within its region.
    public var process: UInt64
    /// The number of the pending switchover that the process confirms; nil if it confirms none.
    ///
    /// With it, the process asserts that it has stopped writing and that all its writes are in the queues.
    public var drained: UInt64?
    /// Whether a promoted region gets a lease only after it has received the writes of the previous primary.
    public var waitsForBacklog: Bool
    /// The highest epoch in any response to the process; nil before the first one.
    ///
    /// A controller with a lower epoch has lost data, and grants no lease until an operator has named the primary.
    public var epochSeen: UInt64?
    /// The outbox plug that sends the request; nil for any other process.
    public var outbox: OutboxIdentity?

    /// Creates a request.
    public init(
        region: RegionID,
        process: UInt64,
        drained: UInt64? = nil,
        waitsForBacklog: Bool = true,
        epochSeen: UInt64? = nil,
        outbox: OutboxIdentity? = nil
    ) {
        self.region = region
        self.process = process
        self.drained = drained
        self.waitsForBacklog = waitsForBacklog
        self.epochSeen = epochSeen
        self.outbox = outbox
    }

    package var jsonFields: JSONFields {
        [
            "region": region, "process": process, "drained": drained, "waitsForBacklog": waitsForBacklog ? nil : false,
            "epochSeen": epochSeen, "cluster": outbox?.cluster, "nonce": outbox?.nonce,
        ]
    }

    package init(_ members: JSONFields) throws(JSONError) {
        self.init(
            region: try members.required("region"),
            process: try members.optional("process") ?? 0,
            drained: try members.optional("drained"),
            waitsForBacklog: try members.optional("waitsForBacklog") ?? true,
            epochSeen: try members.optional("epochSeen"),
            outbox: OutboxIdentity(cluster: try members.optional("cluster"), nonce: try members.optional("nonce"))
        )
    }
}

extension OutboxIdentity {
    /// The identity in the optional fields of a request; nil without a nonce.
    package init?(cluster: UInt64?, nonce: UInt64?) {
        guard let nonce else { return nil }
        self.init(cluster: cluster ?? 0, nonce: nonce)
    }
}

/// The controller's response to a ``LeaseRequest``: a grant or a refusal.
///
/// ``LeadKeeper`` explains how a lease is timed and what it guarantees.
public struct Lease: Sendable, Hashable {
    /// The primary and its epoch; while a change of primary is pending, this is still the old primary.
    public var lead: Lead
    /// The lease duration in milliseconds, counted from just before the request was sent; 0 for a refusal.
    public var validMilliseconds: Int64
    /// When to send the next request, in milliseconds from just before this one was sent.
    public var againMilliseconds: Int64
    /// The number of the pending change of primary; nil if there is none.
    public var closing: UInt64?
    /// Whether the controller asks the process to confirm the pending switchover with ``LeaseRequest/drained``.
    public var asksDrained: Bool
    /// How many writes from before its promotion the primary has not received; nil if there are none.
    ///
    /// The lease is refused meanwhile, unless the request has turned ``LeaseRequest/waitsForBacklog`` off.
    public var backlog: UInt64?

    /// Creates a response from the values that your transport has received.
    public init(
        lead: Lead,
        validMilliseconds: Int64,
        againMilliseconds: Int64,
        closing: UInt64?,
        asksDrained: Bool,
        backlog: UInt64? = nil
    ) {
        self.lead = lead
        self.validMilliseconds = validMilliseconds
        self.againMilliseconds = againMilliseconds
        self.closing = closing
        self.asksDrained = asksDrained
        self.backlog = backlog
    }

    /// Creates the response to a request, given the failover state in `machine`.
    package init(_ machine: FailoverMachine, for request: LeaseRequest, backlog: UInt64?) {
        let closing = machine.leases.closing
        let length = machine.configuration.leaseMilliseconds ?? LeaseRecord.defaultMilliseconds
        // A primary that an earlier release has promoted may be writing despite its backlog, so its keeper decides.
        let waits = backlog != nil && request.waitsForBacklog && machine.leases.backlogPositions != nil
        // Requests double as heartbeats, so they must be frequent enough for the failure detector too. While a change
        // or a backlog is pending, writers are blocked until a response grants a lease, so poll faster.
        let usual = min(length / 8, machine.configuration.suspectAfterMilliseconds / 4)
        self.init(
            lead: Lead(machine),
            validMilliseconds: waits ? 0 : machine.lease(for: request.region) ?? 0,
            againMilliseconds: max(1, closing == nil && !waits ? usual : min(usual / 4, 250)),
            closing: closing?.number,
            asksDrained: closing?.stage == .asking && request.region == machine.actingPrimary,
            backlog: backlog
        )
    }

    package var jsonFields: JSONFields {
        let more: JSONFields = [
            "validMs": validMilliseconds, "againMs": againMilliseconds, "closing": closing, "asksDrained": asksDrained,
            "backlog": backlog,
        ]
        return JSONFields(lead.jsonFields.all + more.all)
    }

    package init(_ members: JSONFields) throws(JSONError) {
        (lead, closing) = (try Lead(members), try members.optional("closing"))
        (validMilliseconds, againMilliseconds) = (try members.required("validMs"), try members.required("againMs"))
        (asksDrained, backlog) = (try members.required("asksDrained"), try members.optional("backlog"))
    }
}

// The coding keys are the JSON field names of the control socket and of `holdfast-node`, so that a JSON decoder can
// read their responses.
// swift-format-ignore: AllPublicDeclarationsHaveDocumentation
extension LeaseRequest: Codable {
    private enum CodingKeys: CodingKey { case region, process, drained, waitsForBacklog, epochSeen, cluster, nonce }

    public init(from decoder: any Decoder) throws {
        let values = try decoder.container(keyedBy: CodingKeys.self)
        region = try RegionID(try values.decode(String.self, forKey: .region))
        process = try values.decode(UInt64.self, forKey: .process)
        drained = try values.decodeIfPresent(UInt64.self, forKey: .drained)
        waitsForBacklog = try values.decodeIfPresent(Bool.self, forKey: .waitsForBacklog) ?? true
        epochSeen = try values.decodeIfPresent(UInt64.self, forKey: .epochSeen)
        outbox = OutboxIdentity(
            cluster: try values.decodeIfPresent(UInt64.self, forKey: .cluster),
            nonce: try values.decodeIfPresent(UInt64.self, forKey: .nonce)
        )
    }

    public func encode(to encoder: any Encoder) throws {
        var values = encoder.container(keyedBy: CodingKeys.self)
        try values.encode(region.rawValue, forKey: .region)
        try values.encode(process, forKey: .process)
        try values.encodeIfPresent(drained, forKey: .drained)
        if !waitsForBacklog { try values.encode(false, forKey: .waitsForBacklog) }
        try values.encodeIfPresent(epochSeen, forKey: .epochSeen)
        try values.encodeIfPresent(outbox?.cluster, forKey: .cluster)
        try values.encodeIfPresent(outbox?.nonce, forKey: .nonce)
    }
}

// swift-format-ignore: AllPublicDeclarationsHaveDocumentation
extension Lease: Codable {
    private enum CodingKeys: CodingKey { case actingPrimary, epoch, validMs, againMs, closing, asksDrained, backlog }

    public init(from decoder: any Decoder) throws {
        let values = try decoder.container(keyedBy: CodingKeys.self)
        let region = try RegionID(try values.decode(String.self, forKey: .actingPrimary))
        lead = Lead(region: region, epoch: try values.decode(UInt64.self, forKey: .epoch))
        validMilliseconds = try values.decode(Int64.self, forKey: .validMs)
        againMilliseconds = try values.decode(Int64.self, forKey: .againMs)
        closing = try values.decodeIfPresent(UInt64.self, forKey: .closing)
        asksDrained = try values.decode(Bool.self, forKey: .asksDrained)
        backlog = try values.decodeIfPresent(UInt64.self, forKey: .backlog)
    }

    public func encode(to encoder: any Encoder) throws {
        var values = encoder.container(keyedBy: CodingKeys.self)
        try values.encode(lead.region.rawValue, forKey: .actingPrimary)
        try values.encode(lead.epoch, forKey: .epoch)
        try values.encode(validMilliseconds, forKey: .validMs)
        try values.encode(againMilliseconds, forKey: .againMs)
        try values.encodeIfPresent(closing, forKey: .closing)
        try values.encode(asksDrained, forKey: .asksDrained)
        try values.encodeIfPresent(backlog, forKey: .backlog)
    }
}
