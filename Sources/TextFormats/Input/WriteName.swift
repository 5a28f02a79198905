/// The names of the fields of a write's JSON object.
enum WriteName: String, CaseIterable {
    // The most common names come first, because `init?(_:)` searches the cases linearly in this order.
    case origin, incarnation, sequence, key, value, kind, timestampMs
    case keyBase64, keyHex, valueBase64, valueHex, clock, clockBase64, clockHex, continues
    // These fields describe a queue entry or a dead letter, and are ignored when only the write is decoded.
    case region, position, enqueuedAtMs, cause, attempts, parkedAtMs, reason

    /// The bytes of each name as one number, which can be compared faster than a string.
    private static let codes = allCases.map { code(Array($0.rawValue.utf8).span) }

    /// Packs the bytes of a field name into one integer; returns 0 if the name is longer than 15 bytes.
    private static func code(_ name: Span<UInt8>) -> UInt128 {
        guard name.count <= 15 else { return 0 }
        // The leading 1 distinguishes names that differ only in leading NUL characters.
        var code: UInt128 = 1
        for index in 0..<name.count { code = code << 8 | UInt128(name[index]) }
        return code
    }

    /// Finds the field with this name; returns nil for an unknown one.
    init?(_ name: Span<UInt8>) {
        let code = Self.code(name)
        guard let index = Self.codes.firstIndex(of: code) else { return nil }
        self = Self.allCases[index]
    }

    /// A separate bit for each name, to detect duplicates.
    var bit: UInt32 { 1 << UInt32(Self.allCases.firstIndex(of: self) ?? 31) }

    /// The error for an unknown name; it repeats the name only if that is a plain word, because it may be part of a
    /// secret.
    static func unknown(_ bytes: [UInt8]) -> JSONError {
        let name = String(decoding: bytes, as: UTF8.self)
        if name == "valueHash" || name == "valueBytes" {
            return JSONError("it has only \"\(name)\" instead of the value; print the entries with --values base64")
        }
        let isWord =
            name.utf8.count <= 40
            && name.utf8.allSatisfy { byte in
                byte >= UInt8(ascii: "a") && byte <= UInt8(ascii: "z")
                    || byte >= UInt8(ascii: "A") && byte <= UInt8(ascii: "Z")
            }
        let near = nearest(to: name).map { "; did you mean \"\($0.rawValue)\"?" } ?? ""
        return JSONError((isWord ? "the name \"\(name)\" is unknown" : "it has an unknown name") + near)
    }

    /// The known name that the user probably meant.
    private static func nearest(to name: String) -> WriteName? {
        guard name.utf8.count <= 40 else { return nil }
        let letters = name.lowercased().filter { $0.isLetter || $0.isNumber }
        return allCases.map { ($0, editDistance($0.rawValue.lowercased(), letters)) }.min { $0.1 < $1.1 }
            .flatMap { $0.1 <= max(1, min(2, $0.0.rawValue.count / 3)) ? $0.0 : nil }
    }
}
