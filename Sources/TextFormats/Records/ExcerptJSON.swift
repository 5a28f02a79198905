private import HoldfastBytes
internal import ReplayFormat
package import ReplayStore

// The request and the response of `POST /read`.

extension RowExcerpt.Range {
    fileprivate var members: JSONFields {
        ["table": table.name, "start": base64Text(start), "bytes": bytes, "values": hasValues]
    }

    fileprivate init(_ members: JSONFields) throws(JSONError) {
        let start = try decoded(try members.optional("start") ?? "")
        // `start` is an LMDB key, and LMDB refuses keys of more than 511 bytes.
        guard start.count <= 511 else { throw JSONError("\"start\" has more than 511 bytes") }
        self.init(
            try Table(json: try members.required("table")),
            start: start,
            bytes: Int(try members.required("bytes", UInt32.self)),
            hasValues: try members.optional("values") ?? true
        )
    }
}

extension RowExcerpt.Run {
    fileprivate var members: JSONFields {
        ["range": range, "first": base64Text(firstKey), "count": count, "digest": base64Text(digest)]
    }

    fileprivate init(_ members: JSONFields) throws(JSONError) {
        self.init(
            range: Int(try members.required("range", UInt32.self)),
            firstKey: try decoded(try members.required("first")),
            count: Int(try members.required("count", UInt32.self)),
            digest: try decoded(try members.required("digest"))
        )
    }
}

extension RowExcerpt.Request {
    package var json: JSON {
        (["ranges": ranges.map(\.members), "space": includesSpace, "cached": cached.map(\.members)] as JSONFields).json
    }

    package init(_ members: JSONFields) throws(JSONError) {
        self.init(
            try members.required("ranges", [JSONFields].self).map(RowExcerpt.Range.init),
            includesSpace: try members.optional("space") ?? false
        )
        for run in try members.optional("cached", [JSONFields].self) ?? [] { cached.append(try RowExcerpt.Run(run)) }
    }
}

extension RowExcerpt {
    package var members: JSONFields {
        let parts = parts.map { part -> JSONFields in
            let rows = part.rows.map { [base64Text($0.key), base64Text($0.value)] }
            return ["range": part.range.members, "rows": rows, "last": part.isLast]
        }
        return [
            "tables": JSONFields(counts.map { ($0.key.name, $0.value.json) }.sorted { $0.0 < $1.0 }), "parts": parts,
            "lastTransaction": space?.lastTransaction, "freeBytes": space?.freeBytes, "fileBytes": fileBytes,
            "unchanged": unchanged,
        ]
    }

    package init(_ members: JSONFields) throws(JSONError) {
        self.init()
        let tables: JSONFields = try members.required("tables")
        for (name, _) in tables.all { counts[try Table(json: name)] = try tables.required(name, Int.self) }
        for part in try members.required("parts", [JSONFields].self) {
            var rows: [(key: [UInt8], value: [UInt8])] = []
            for row in try part.required("rows", [[String]].self) {
                guard row.count == 2 else { throw JSONError("a row is not a key and a value") }
                rows.append((try decoded(row[0]), try decoded(row[1])))
            }
            parts.append(Part(try Range(try part.required("range")), rows: rows, isLast: try part.required("last")))
        }
        if let free: UInt64 = try members.optional("freeBytes") {
            space = StoreView.Space(lastTransaction: try members.required("lastTransaction"), freeBytes: free)
        }
        unchanged = try members.optional("unchanged", [Int].self) ?? []
        fileBytes = try members.required("fileBytes")
    }
}

extension Table {
    fileprivate init(json name: String) throws(JSONError) {
        guard let table = Table(name: name) else { throw JSONError("a store has no table '\(printable(name))'") }
        self = table
    }
}

private func decoded(_ text: String) throws(JSONError) -> [UInt8] {
    guard let bytes = base64Bytes(text) else { throw JSONError("a key or a value is not valid base64") }
    return bytes
}
