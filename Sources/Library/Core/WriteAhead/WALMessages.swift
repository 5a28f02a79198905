package import HoldfastTextFormats
package import RegionFailover
package import ReplayFormat
package import ReplayStore

// The messages between a store and the regions' databases. They are encoded as a `ControlMessage`.

/// A message from the store to a region's database, of the kind `replicate`.
package struct WALDelivery: Sendable {
    package enum Content: Sendable {
        /// Asks only which log the database follows and how far it has applied it.
        case read
        /// Switches the database to a new log during a reset, if its log ID is still `replacing` (R9).
        case claim(replacing: UInt64, deployment: UInt64)
        /// Asks whether the database has reached the head of the log (R6).
        case probe(WALPosition)
        case entries([WALEntry])
    }

    /// The intended recipient, so that a wrong address cannot make one database respond for two regions.
    package var region: RegionID
    package var log: UInt64
    package var content: Content
    /// Asks the primary for a sample of its rows.
    package var scan: RowScan?
    /// The primary's sample, which the database computes too when it reaches the sample's position.
    package var primarySample: RowSample?

    package init(to region: RegionID, log: UInt64, _ content: Content) {
        (self.region, self.log, self.content) = (region, log, content)
    }

    package init(decoding bytes: [UInt8]) throws(HoldfastError) {
        let message = try ControlMessage(decoding: bytes[...])
        guard message.kind == "replicate" else { throw .malformed("a database takes only 'replicate'") }
        (region, log, content) = try message.read { (members) throws(JSONError) in
            var content = Content.read
            if let head: WALPosition = try members.optional("head") { content = .probe(head) }
            if let old: UInt64 = try members.optional("replacing") {
                content = .claim(replacing: old, deployment: try members.required("deployment"))
            }
            return (try members.required("region"), try members.required("log"), content)
        }
        (scan, primarySample) = try message.read { (members) throws(JSONError) in
            (
                try members.optional("scan", JSONFields.self).map(RowScan.init(_:)),
                try members.optional("check", JSONFields.self).map(RowSample.init(_:))
            )
        }
        if case .writes(let writes) = message.content { content = .entries(try writes.map(WALEntry.init)) }
    }

    package var encoded: [UInt8] {
        var message = ControlMessage(
            "replicate",
            ["region": region, "log": log, "scan": scan?.fields, "check": primarySample?.fields]
        )
        switch content {
        case .read: break
        case .claim(let old, let deployment):
            message.members.all += [("replacing", old.json), ("deployment", deployment.json)]
        case .probe(let head): message.members.all.append(("head", head.json))
        case .entries(let entries): message.content = .writes(entries.map(\.write))
        }
        return message.encodedForLink
    }

    /// Sends the message, and returns the database's response.
    func send(to target: any ReplayTarget, for batch: ReplayBatch?) async throws -> WALResponse {
        try WALResponse(decoding: try await target.exchange(encoded, for: batch))
    }
}

/// A database's response to a ``WALDelivery``.
package struct WALResponse: Sendable {
    package var cursor: DatabaseCursor
    /// Whether the database follows the sender's log, and has everything that was sent.
    package var matchesLog: Bool
    /// The database engine; nil if the region takes no part in the comparison of rows.
    package var engine: String?
    package var sample: RowSample?
    /// Whether statements of the application may have committed by themselves, so that the rows need a comparison.
    package var hasLostTransaction = false
    /// The error with which the database has reported corruption; it then does not match the log.
    package var corruption: String?
    /// For how long the region's writer has had requests without confirming any; nil if it is not blocked.
    package var blockedMilliseconds: UInt32?

    package init(_ cursor: DatabaseCursor, matchesLog: Bool) { (self.cursor, self.matchesLog) = (cursor, matchesLog) }

    package init(decoding bytes: [UInt8]) throws(RegionUnavailable) {
        do throws(HoldfastError) {
            self = try ControlMessage(decoding: bytes[...]).read { (members) throws(JSONError) in
                let cursor = DatabaseCursor(
                    deployment: try members.required("deployment"),
                    log: try members.required("log"),
                    position: try members.required("position")
                )
                var response = WALResponse(cursor, matchesLog: try members.required("fits"))
                response.engine = try members.optional("engine")
                response.sample = try members.optional("sample", JSONFields.self).map(RowSample.init(_:))
                response.hasLostTransaction = try members.optional("lostTransaction") ?? false
                response.corruption = try members.optional("corruption")
                response.blockedMilliseconds = try members.optional("blockedMs")
                return response
            }
        } catch {
            throw RegionUnavailable(
                own: "the route must respond with the bytes that ReplicatedDatabase.receive returns"
            )
        }
    }

    package var encoded: [UInt8] {
        let members: JSONFields = [
            "deployment": cursor.deployment, "log": cursor.log, "position": cursor.position, "fits": matchesLog,
            "engine": engine, "sample": sample?.fields, "lostTransaction": hasLostTransaction ? true : nil,
            "corruption": corruption, "blockedMs": blockedMilliseconds,
        ]
        return ControlMessage("ok", members).encodedForLink
    }
}

extension WALPosition: JSONReadable {
    package var json: JSON { (["index": index, "tag": tag] as JSONFields).json }
    package static var form: String { "an object with \"index\" and \"tag\"" }

    package init?(json: JSON) {
        guard let members = JSONFields(json: json), let index: UInt64 = try? members.required("index"),
            let tag: UInt64 = try? members.required("tag")
        else { return nil }
        self.init(index: index, tag: tag)
    }
}

// MARK: - From the primary to the store

extension ControlTarget {
    /// Executes the request `wal-append`: checks that its entries are consecutive, and appends them to the log.
    func appendToWAL(_ request: ControlMessage) async throws(HoldfastError) -> FailoverOutcome {
        var append = try request.read { (members) throws(JSONError) in
            let base: WALPosition = try members.required("base")
            return WALCommand.Append(
                region: try members.required("region"),
                log: try members.required("log"),
                base: base,
                head: base,
                fence: try members.required("fence"),
                raisesFence: try members.optional("raisesFence") ?? false
            )
        }
        var writes: [OutstandingWrite] = []
        if case .writes(let known) = request.content { writes = known }
        if case .new = request.content { throw .malformed("the entries of a write-ahead log need identities") }
        for write in writes {
            let entry = try WALEntry(write)
            guard entry.parent == append.head, write.incarnation == append.log else {
                throw .malformed("the entry at index \(entry.position.index) does not follow its predecessor")
            }
            append.head = entry.position
        }
        return try await perform(appending: writes, to: regions) { .wal(.append(append, $0)) }
    }
}
