import TextFormats

/// Computes the digest of a dump that is being loaded, also if another JSON program has rewritten it.
///
/// The digest in the trailer covers the lines as `dump` printed them. Other programs change the whitespace, the order of
/// the fields, the escapes and the notation of numbers. So a changed object is first put back into the printed form.
struct DumpDigest {
    /// The digest of the lines as they are; it does not depend on how the release that wrote them escaped text.
    private var verbatim = LineDigest()
    /// The digest of the restored lines; nil while all of them were unchanged.
    private var restored: LineDigest?
    /// Whether the header was unchanged; nil before it.
    private var keepsLayout: Bool?

    /// The fields of all kinds of objects, in the order in which `dump` prints them.
    private static let ranks = Dictionary(
        uniqueKeysWithValues: zip(
            [
                "dump", "version", "formatVersion", "storeUUID", "createdMs", "regions", "table", "region", "queue",
                "head",
                "through", "anchors", "before", "chain", "position", "origin", "incarnation", "sequence", "kind", "key",
                "keyBase64", "keyHex", "value", "valueBase64", "valueHex", "clock", "clockBase64", "clockHex",
                "timestampMs", "enqueuedAtMs",
            ],
            0...
        )
    )

    mutating func take(_ object: InputObject) {
        let text = Array(object.text)
        // A program that has kept the header's layout changes only strings, and only those beyond plain ASCII. This
        // saves parsing most lines of an unchanged dump a second time.
        let isPlain = keepsLayout == true && object.isAlone && !text.contains { $0 >= 0x7F || $0 == UInt8(ascii: "\\") }
        let printed = isPlain ? text : (try? JSON(object)).map { Self.printedForm($0).text } ?? text
        if keepsLayout == nil { keepsLayout = printed == text }
        if restored == nil, printed != text { restored = verbatim }
        verbatim.take(text)
        restored?.take(printed)
    }

    /// Whether the lines so far have the digest `expected`.
    func matches(_ expected: String?) -> Bool { expected == verbatim.text || expected == (restored ?? verbatim).text }

    private static func printedForm(_ json: JSON) -> JSON {
        switch json {
        case .object(let members):
            let sorted = members.sorted { ranks[$0.0] ?? .max < ranks[$1.0] ?? .max }
            return .object(sorted.map { ($0, printedForm($1)) })
        case .array(let values): return .array(values.map(printedForm))
        case .double: return json.signedValue.map(JSON.integer) ?? json
        default: return json
        }
    }
}
