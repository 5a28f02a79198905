/// Parses a JSON value; names in an object must be unique, and strings must be UTF-8.
struct JSONReader: ~Escapable {
    private(set) var scanner: JSONScanner

    /// The maximum nesting depth of arrays and objects.
    private static let depthMax = 64
    /// The default limit on the number of values in a document, which bounds memory use.
    ///
    /// A parsed value needs far more memory than the two bytes that it can occupy in the text. The largest valid
    /// append, 65,536 writes with all fields, stays below this limit.
    static let valuesMax = 1 << 19
    private let valuesMax: Int
    private var values = 0

    @_lifetime(copy scanner)
    init(_ scanner: consuming JSONScanner, valuesMax: Int = Self.valuesMax) {
        self.valuesMax = valuesMax
        self.scanner = scanner
    }

    /// Parses the text as a single value.
    mutating func document() throws(JSONError) -> JSON {
        let value = try value()
        try scanner.expectEnd()
        return value
    }

    mutating func value(depth: Int = 0) throws(JSONError) -> JSON {
        guard depth <= Self.depthMax else { throw scanner.error("more than \(Self.depthMax) levels of nesting") }
        values += 1
        guard values <= valuesMax else { throw scanner.error("more than \(valuesMax) values") }
        scanner.skipSpace()
        switch scanner.next {
        case UInt8(ascii: "{"): return try object(depth: depth)
        case UInt8(ascii: "["): return try array(depth: depth)
        case UInt8(ascii: "\""): return .string(try string(scanner.text()))
        case let byte? where byte == UInt8(ascii: "-") || (0x30...0x39).contains(byte): return try number()
        case nil: throw scanner.error("the text ends instead of a value")
        default:
            if scanner.consume(word: "true") { return .bool(true) }
            if scanner.consume(word: "false") { return .bool(false) }
            if scanner.consumeNull() { return .null }
            if let word = scanner.takeForeignWord() {
                throw scanner.error(
                    "unexpected \(word), which is not a JSON value,"
                )
            }
            throw scanner.error("expected a value")
        }
    }

    private mutating func string(_ text: JSONScanner.Text) throws(JSONError) -> String {
        String(decoding: try scanner.bytes(of: text), as: UTF8.self)
    }

    private mutating func object(depth: Int) throws(JSONError) -> JSON {
        _ = scanner.consume(UInt8(ascii: "{"))
        var members: [(String, JSON)] = []
        var names: Set<String> = []
        while let text = try scanner.name(isFirst: members.isEmpty) {
            let name = try string(text)
            guard names.insert(name).inserted else { throw scanner.error("duplicate name") }
            members.append((name, try value(depth: depth + 1)))
        }
        return .object(members)
    }

    private mutating func array(depth: Int) throws(JSONError) -> JSON {
        _ = scanner.consume(UInt8(ascii: "["))
        var values: [JSON] = []
        scanner.skipSpace()
        if scanner.consume(UInt8(ascii: "]")) { return .array([]) }
        while true {
            values.append(try value(depth: depth + 1))
            scanner.skipSpace()
            if scanner.consume(UInt8(ascii: "]")) { return .array(values) }
            guard scanner.consume(UInt8(ascii: ",")) else {
                throw scanner.error("expected a comma or a closing bracket")
            }
        }
    }

    private mutating func number() throws(JSONError) -> JSON {
        let range = try scanner.number()
        let text = String(decoding: scanner.copy(range), as: UTF8.self)
        if let value = UInt64(text) { return .unsigned(value) }
        if let value = Int64(text) { return .integer(value) }
        guard let value = Double(text), value.isFinite else {
            throw scanner.error(
                "number too large just before the character"
            )
        }
        return .double(value)
    }
}
