public import RegionFailover
package import TextFormats

/// The region that leads, and its epoch.
public struct Lead: Sendable, Hashable {
    /// The acting primary.
    public var region: RegionID
    /// The epoch in which it leads.
    public var epoch: UInt64

    /// Creates a lead.
    public init(region: RegionID, epoch: UInt64) { (self.region, self.epoch) = (region, epoch) }

    package init(_ machine: FailoverMachine) { self.init(region: machine.actingPrimary, epoch: machine.epoch) }

    package var members: JSONFields { ["actingPrimary": region, "epoch": epoch] }

    package init(_ members: JSONFields) throws(JSONError) {
        self.init(region: try members.required("actingPrimary"), epoch: try members.required("epoch"))
    }
}

/// The request of one process for a lease; ``LeadKeeper`` makes it.
///
/// Send it to the controller in any encoding.
public struct LeaseRequest: Sendable, Hashable {
    /// The region of the process.
    public var region: RegionID
    /// A number that no other process of the region has.
    public var process: UInt64
    /// The closing for which the process confirms that it writes no more, and that all its writes are in the queues.
    public var drained: UInt64?

    /// Creates a request.
    public init(region: RegionID, process: UInt64, drained: UInt64? = nil) {
        (self.region, self.process, self.drained) = (region, process, drained)
    }

    package var members: JSONFields { ["region": region, "process": process, "drained": drained] }

    package init(_ members: JSONFields) throws(JSONError) {
        let (region, process): (RegionID, UInt64?) = (try members.required("region"), try members.optional("process"))
        self.init(region: region, process: process ?? 0, drained: try members.optional("drained"))
    }
}

/// The controller's answer to a ``LeaseRequest``: a lease, or the reason for none.
public struct Lease: Sendable, Hashable {
    /// The region that leads; during a closing, still the old one.
    public var lead: Lead
    /// How long the lease is valid, from the moment before the request was sent, in milliseconds; 0 for a refusal.
    public var validMilliseconds: Int64
    /// When to ask again, counted from the same moment.
    public var againMilliseconds: Int64
    /// The number of the closing that is under way.
    public var closing: UInt64?
    /// Whether the process is asked to confirm that closing: see ``LeaseRequest/drained``.
    public var asksDrained: Bool
    /// The length of the primary's queue while that still has writes from before its promotion; otherwise nil.
    var backlog: UInt64?

    /// Creates an answer from the values that your transport has brought.
    public init(lead: Lead, validMilliseconds: Int64, againMilliseconds: Int64, closing: UInt64?, asksDrained: Bool) {
        (self.lead, self.closing, self.asksDrained) = (lead, closing, asksDrained)
        (self.validMilliseconds, self.againMilliseconds) = (validMilliseconds, againMilliseconds)
    }

    /// The answer of `machine` to a request of `region`.
    package init(_ machine: FailoverMachine, for region: RegionID) {
        let (length, closing) = (
            machine.configuration.leaseMilliseconds ?? LeaseRecord.offMilliseconds, machine.leases.closing
        )
        (lead, validMilliseconds, self.closing) = (Lead(machine), machine.lease(for: region) ?? 0, closing?.number)
        // Each request is a heartbeat too. During a closing, writers wait for the next answer.
        let usual = min(length / 8, machine.configuration.suspectAfterMilliseconds / 4)
        againMilliseconds = max(1, closing == nil ? usual : min(usual / 4, 250))
        asksDrained = closing?.stage == .asking && region == lead.region
    }

    package var members: JSONFields {
        let more: JSONFields = [
            "validMs": validMilliseconds, "againMs": againMilliseconds, "closing": closing, "asksDrained": asksDrained,
            "backlog": backlog,
        ]
        return JSONFields(lead.members.all + more.all)
    }

    package init(_ members: JSONFields) throws(JSONError) {
        (lead, closing) = (try Lead(members), try members.optional("closing"))
        (validMilliseconds, againMilliseconds) = (try members.required("validMs"), try members.required("againMs"))
        (asksDrained, backlog) = (try members.required("asksDrained"), try members.optional("backlog"))
    }
}

// Both have the names of the control socket and of `holdfast-node`, so that a JSON decoder reads their answers.
// swift-format-ignore: AllPublicDeclarationsHaveDocumentation
extension LeaseRequest: Codable {
    private enum CodingKeys: CodingKey { case region, process, drained }

    public init(from decoder: any Decoder) throws {
        let values = try decoder.container(keyedBy: CodingKeys.self)
        region = try RegionID(try values.decode(String.self, forKey: .region))
        process = try values.decode(UInt64.self, forKey: .process)
        drained = try values.decodeIfPresent(UInt64.self, forKey: .drained)
    }

    public func encode(to encoder: any Encoder) throws {
        var values = encoder.container(keyedBy: CodingKeys.self)
        try values.encode(region.rawValue, forKey: .region)
        try values.encode(process, forKey: .process)
        try values.encodeIfPresent(drained, forKey: .drained)
    }
}

// swift-format-ignore: AllPublicDeclarationsHaveDocumentation
extension Lease: Codable {
    private enum CodingKeys: CodingKey { case actingPrimary, epoch, validMs, againMs, closing, asksDrained }

    public init(from decoder: any Decoder) throws {
        let values = try decoder.container(keyedBy: CodingKeys.self)
        let region = try RegionID(try values.decode(String.self, forKey: .actingPrimary))
        lead = Lead(region: region, epoch: try values.decode(UInt64.self, forKey: .epoch))
        validMilliseconds = try values.decode(Int64.self, forKey: .validMs)
        againMilliseconds = try values.decode(Int64.self, forKey: .againMs)
        closing = try values.decodeIfPresent(UInt64.self, forKey: .closing)
        asksDrained = try values.decode(Bool.self, forKey: .asksDrained)
    }

    public func encode(to encoder: any Encoder) throws {
        var values = encoder.container(keyedBy: CodingKeys.self)
        try values.encode(lead.region.rawValue, forKey: .actingPrimary)
        try values.encode(lead.epoch, forKey: .epoch)
        try values.encode(validMilliseconds, forKey: .validMs)
        try values.encode(againMilliseconds, forKey: .againMs)
        try values.encodeIfPresent(closing, forKey: .closing)
        try values.encode(asksDrained, forKey: .asksDrained)
    }
}
