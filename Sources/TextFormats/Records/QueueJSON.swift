package import RegionFailover
package import ReplayFormat
package import ReplayStore

// The JSON encoding of receipts and queue settings, for the HTTP API and the control socket.

extension AppendReceipt: JSONValue {
    package var json: JSON {
        .object([
            ("region", region.json), ("accepted", accepted.json), ("first", first.json),
            ("duplicates", duplicates.json),
            ("dropped", dropped.json),
        ])
    }

    /// The same object as ``json``, already serialised, which is much cheaper if nothing reads its fields.
    package var written: JSON {
        var object = ObjectText(capacity: 128)
        object.add(.region) { $0.append(quoting: region.rawValue) }
        object.add(.accepted) { accepted.json.write(into: &$0) }
        object.add(.first) { first.json.write(into: &$0) }
        object.add(.duplicates) { duplicates.json.write(into: &$0) }
        object.add(.dropped) { dropped.json.write(into: &$0) }
        return object.json()
    }

    /// Decodes a receipt, except for its events and its durability, which the JSON does not contain.
    package init(_ members: JSONFields) throws(JSONError) {
        let first: UInt64 = try members.required("first")
        let (end, overflow) = first.addingReportingOverflow(try members.required("accepted"))
        guard first > 0, !overflow else { throw JSONError("the positions of a receipt are invalid") }
        self.init(
            region: try members.required("region"),
            positions: first..<end,
            duplicates: try members.required("duplicates"),
            dropped: try members.required("dropped"),
            durability: .applied,
            events: []
        )
    }
}

extension QueueLimits {
    package var members: JSONFields {
        [
            "entries": entriesMax, "bytes": bytesMax, "ageMs": ageMaxMilliseconds, "overflow": overflow.name,
            "sharePercent": sharePercent,
        ]
    }

    package init(_ members: JSONFields) throws(JSONError) {
        self.init(
            entriesMax: try members.optional("entries"),
            bytesMax: try members.optional("bytes"),
            ageMaxMilliseconds: try members.optional("ageMs"),
            overflow: try members.choice("overflow", by: \.name) ?? .reject,
            sharePercent: try members.optional("sharePercent")
        )
    }
}

extension TotalLimits {
    package var members: JSONFields { ["entries": entriesMax, "bytes": bytesMax] }

    package init(_ members: JSONFields) throws(JSONError) {
        self.init(entriesMax: try members.optional("entries"), bytesMax: try members.optional("bytes"))
    }
}

extension ReplaySettings {
    /// The settings, with the same names as in the output of `holdfast region replay`.
    package func members(_ region: RegionID) -> JSONFields {
        JSONFields([
            ("region", region.json), ("batchEntries", batchEntriesMax.json), ("batchBytes", batchBytesMax.json),
            ("rate", entriesPerSecondMax.json), ("bytesRate", bytesPerSecondMax.json),
            ("timeoutMs", timeoutMilliseconds.json), ("attemptsMax", attemptsMax.json),
            ("exhausted", exhaustion.name.json),
            ("backoffBaseMs", backoffBaseMilliseconds.json), ("backoffMaxMs", backoffMaxMilliseconds.json),
            ("receipts", receipts.rawValue.json),
        ])
    }

    /// Reads settings; those that are absent get their default.
    package init(_ members: JSONFields) throws(JSONError) {
        let usual = Self.standard
        self.init(
            batchEntriesMax: try members.optional("batchEntries") ?? usual.batchEntriesMax,
            batchBytesMax: try members.optional("batchBytes") ?? usual.batchBytesMax,
            entriesPerSecondMax: try members.optional("rate"),
            bytesPerSecondMax: try members.optional("bytesRate"),
            timeoutMilliseconds: try members.optional("timeoutMs") ?? usual.timeoutMilliseconds,
            backoffBaseMilliseconds: try members.optional("backoffBaseMs") ?? usual.backoffBaseMilliseconds,
            backoffMaxMilliseconds: try members.optional("backoffMaxMs") ?? usual.backoffMaxMilliseconds,
            attemptsMax: try members.optional("attemptsMax"),
            exhaustion: try members.choice("exhausted", by: \.name) ?? usual.exhaustion
        )
        receipts = try members.choice("receipts", by: \.rawValue) ?? usual.receipts
    }
}
