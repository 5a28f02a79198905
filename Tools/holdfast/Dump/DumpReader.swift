import HoldfastTextFormats

/// Reads the objects of a dump, without spending much memory on an input that is something else.
///
/// Releases up to 1.1.0 list every gap in the header and in the trailer, so these two can be very long. A parsed object
/// takes many times the size of its text. The usual limits are therefore lifted only for an object whose beginning has
/// the field names of such a list. Those names come early however a JSON processor has ordered the fields.
struct DumpReader {
    /// The length of the beginning that is searched; without its list of gaps, a header or a trailer is far shorter.
    private static let prefixBytes = 1 << 20
    /// The maximum length of an object, which is enough for 16 million gaps.
    private static let lengthMax = 1 << 30
    private static let headerNames = ["regions", "anchors", "before", "chain"]
    private static let trailerNames = ["acknowledgedMeanwhile"]

    private var objects: ObjectReader
    private var isAtStart = true

    /// Opens the file at `path`, or standard input where `path` is nil or `-`.
    init(_ path: String?) throws(Failure) {
        objects = try ObjectReader(path, lengthMax: Self.lengthMax)
    }

    /// The next object, or nil at the end; a long first object that is no header is cut off, and has a fault.
    mutating func next() throws(Failure) -> InputObject? {
        guard isAtStart else { return try objects.next() }
        isAtStart = false
        while objects.incompleteText.count < Self.prefixBytes, !objects.isAtEnd {
            try objects.readPiece()
            if let object = objects.nextBuffered() { return object }
        }
        if Self.prefix(of: objects.incompleteText, has: Self.headerNames) { return try objects.next() }
        objects.truncate()
        var object = objects.nextBuffered()
        object?.fault = "it is not the header of a dump"
        return object
    }

    /// Parses an object; nil if it is not JSON, or has more values than a dump can have there.
    static func parse(_ object: InputObject) -> JSON? {
        let names = object.number == 1 ? headerNames : trailerNames
        let listsGaps = object.text.count >= prefixBytes && prefix(of: object.text, has: names)
        return try? JSON(object, valuesMax: listsGaps ? .max : nil)
    }

    private static func prefix(of text: ArraySlice<UInt8>, has names: [String]) -> Bool {
        names.allSatisfy { text.prefix(prefixBytes).contains(Array("\"\($0)\"".utf8)) }
    }
}
