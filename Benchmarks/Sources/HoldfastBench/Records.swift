import Holdfast

/// The content of the values.
enum ValueKind: String, Sendable, CaseIterable {
    /// Orders in JSON, with the same names and other numbers and words.
    case json
    /// RDF triples, one on each line, with long names that are repeated.
    case triples
    /// Random bytes, which cannot be compressed.
    case random
}

/// Keys and values from a seed, in the forms that the stores need.
final class Records: Sendable {
    /// All records, one after the other: the key's length in two bytes, little-endian, then the key, then the value.
    let bytes: [UInt8]
    /// The offset of each record, and the end of the last one.
    let offsets: [UInt64]
    private let keys: [[UInt8]]
    private let values: [[UInt8]]
    /// The total size of all keys and values, in bytes.
    let payloadBytes: Int

    /// The number of records.
    var count: Int { keys.count }

    /// Makes `count` records with values of `valueSize` bytes.
    init(_ kind: ValueKind, valueSize: Int, count: Int, seed: UInt64) {
        var random = SplitMix64(seed: seed)
        var bytes: [UInt8] = []
        var offsets: [UInt64] = [0]
        var keys: [[UInt8]] = []
        var values: [[UInt8]] = []
        for number in 0..<count {
            let key = Array("order-\(Self.padded(number, to: 8))".utf8)
            let value = Self.value(kind, valueSize, number, &random)
            bytes.append(UInt8(key.count & 255))
            bytes.append(UInt8(key.count >> 8))
            bytes += key
            bytes += value
            offsets.append(UInt64(bytes.count))
            keys.append(key)
            values.append(value)
        }
        self.bytes = bytes
        self.offsets = offsets
        self.keys = keys
        self.values = values
        payloadBytes = bytes.count - 2 * count
    }

    /// The size of a key, in bytes.
    static let keySize = 14

    /// The region that the writes come from.
    static let origin: RegionID = "us-east-1"

    /// A range of the records as Holdfast's writes, of which the first has the sequence `firstSequence`.
    func writes(_ range: Range<Int>, firstSequence: UInt64) -> [OutstandingWrite] {
        range.map { index in
            OutstandingWrite(
                origin: Self.origin,
                incarnation: 1,
                sequence: firstSequence + UInt64(index - range.lowerBound),
                key: keys[index],
                value: values[index]
            )
        }
    }

    /// A range of the records as writes without an identity; after the last record comes the first again.
    func newWrites(_ range: Range<Int>) -> [NewWrite] { range.map { .put(keys[$0 % count], values[$0 % count]) } }

    // MARK: Values

    private static let words = [
        "blue", "lamp", "table", "oak", "small", "garden", "chair", "steel", "round", "mirror", "cotton", "set", "of",
        "four", "with", "green", "cover", "returned", "gift", "wrapped", "urgent", "please", "ring", "twice", "leave",
        "at", "the", "door", "second", "floor", "ask", "for",
    ]
    private static let predicates = ["price", "weight", "madeBy", "soldIn", "category", "label", "seeAlso", "stock"]

    private static func padded(_ number: Int, to width: Int) -> String {
        let digits = String(number)
        return String(repeating: "0", count: max(0, width - digits.count)) + digits
    }

    private static func value(_ kind: ValueKind, _ size: Int, _ number: Int, _ random: inout SplitMix64) -> [UInt8] {
        switch kind {
        case .json: json(size, number, &random)
        case .triples: triples(size, number, &random)
        case .random: (0..<size).map { _ in UInt8(truncatingIfNeeded: random.next()) }
        }
    }

    private static func json(_ size: Int, _ number: Int, _ random: inout SplitMix64) -> [UInt8] {
        let customer = padded(Int(random.next() % 100_000), to: 5)
        let cents = Int(random.next() % 50_000)
        let pieces = Int(random.next() % 9) + 1
        var text = #"{"order":\#(number),"customer":"c-\#(customer)","pieces":\#(pieces),"cents":\#(cents),"note":""#
        while text.utf8.count < size { text += words[Int(random.next() % UInt64(words.count))] + " " }
        // Cut the text to the requested size, but keep it an object.
        return Array(text.utf8.prefix(size - 2)) + Array(#""}"#.utf8)
    }

    private static func triples(_ size: Int, _ number: Int, _ random: inout SplitMix64) -> [UInt8] {
        var text = ""
        while text.utf8.count < size {
            let predicate = predicates[Int(random.next() % UInt64(predicates.count))]
            text += "<http://example.org/product/\(number)> <http://example.org/vocabulary#\(predicate)> "
            text += "\"\(random.next() % 100_000)\"^^<http://www.w3.org/2001/XMLSchema#integer> .\n"
        }
        return Array(text.utf8.prefix(size))
    }
}
