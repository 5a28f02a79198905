private import HoldfastBytes
internal import RegionFailover

extension OutstandingWrite.Kind {
    package var name: String { self == .put ? "put" : "delete" }
}

/// The JSON object of a write, as in the lines that `HTTPSink` posts and that `holdfast append` reads.
///
/// | field | content |
/// |---|---|
/// | `origin`, `incarnation`, `sequence` | the identity |
/// | `kind` | `put`, which is the default, or `delete` |
/// | `key` | the key; `keyBase64` if its bytes are not UTF-8 |
/// | `valueBase64` | the value |
/// | `clockBase64`, `timestampMs` | the clock and the time, if the write has them |
///
/// Decoding also takes `value`, `clock`, `keyHex`, `valueHex` and `clockHex`, and ignores other fields, such as the
/// `position` of a posted line.
extension OutstandingWrite: Codable {
    private enum Member: String, CodingKey {
        case origin, incarnation, sequence, kind, timestampMs
        case key, keyBase64, keyHex, value, valueBase64, valueHex, clock, clockBase64, clockHex
    }

    /// Encodes the write.
    public func encode(to encoder: any Encoder) throws {
        var members = encoder.container(keyedBy: Member.self)
        try members.encode(origin.rawValue, forKey: .origin)
        try members.encode(incarnation, forKey: .incarnation)
        try members.encode(sequence, forKey: .sequence)
        try members.encode(kind.name, forKey: .kind)
        if let key = String(validating: key, as: UTF8.self) {
            try members.encode(key, forKey: .key)
        } else {
            try members.encode(base64Text(key), forKey: .keyBase64)
        }
        try members.encode(base64Text(value), forKey: .valueBase64)
        if !clock.isEmpty { try members.encode(base64Text(clock), forKey: .clockBase64) }
        try members.encodeIfPresent(timestamp?.milliseconds, forKey: .timestampMs)
    }

    /// Decodes a write.
    ///
    /// - Throws: `DecodingError`, which names the field that is missing, invalid or too long.
    public init(from decoder: any Decoder) throws {
        let members = try decoder.container(keyedBy: Member.self)
        func invalid(_ member: Member, _ what: String) -> DecodingError {
            .dataCorruptedError(forKey: member, in: members, debugDescription: "\"\(member.rawValue)\" is \(what).")
        }
        /// Decodes bytes from whichever of the fields `text`, `base64` and `hex` is present; nil if none is.
        func bytes(_ text: Member, _ base64: Member, _ hex: Member, max: Int) throws -> [UInt8]? {
            let given = [text, base64, hex].filter { members.contains($0) }
            guard given.count <= 1 else { throw invalid(given[1], "given in two forms") }
            guard let member = given.first, let string = try members.decodeIfPresent(String.self, forKey: member) else {
                return nil
            }
            let encoded = Array(string.utf8)
            let decoded: [UInt8]? =
                switch member {
                case base64: base64Bytes(encoded.span)
                case hex: hexadecimalBytes(encoded.span)
                default: encoded
                }
            guard let decoded else { throw invalid(member, member == hex ? "not hexadecimal" : "not valid base64") }
            guard decoded.count <= max else { throw invalid(member, "too long: the maximum is \(max) bytes") }
            return decoded
        }
        guard let origin = RegionID(utf8: try members.decode(String.self, forKey: .origin).utf8) else {
            throw invalid(.origin, "not a valid name of a region: 1 to 63 of A-Z a-z 0-9 . _ -")
        }
        let name = try members.decodeIfPresent(String.self, forKey: .kind) ?? Kind.put.name
        guard let kind = Kind.allCases.first(where: { $0.name == name }) else {
            throw invalid(.kind, "neither \"put\" nor \"delete\"")
        }
        guard let key = try bytes(.key, .keyBase64, .keyHex, max: Self.keySizeMax) else {
            throw invalid(.key, "missing")
        }
        let value = try bytes(.value, .valueBase64, .valueHex, max: Self.valueSizeMax)
        guard let value = value ?? (kind == .delete ? [] : nil) else {
            throw invalid(.value, "missing, and \"kind\" is not \"delete\"")
        }
        self.init(
            origin: origin,
            incarnation: try members.decode(UInt64.self, forKey: .incarnation),
            sequence: try members.decode(UInt64.self, forKey: .sequence),
            key: key,
            value: value,
            kind: kind,
            timestamp: try members.decodeIfPresent(Int64.self, forKey: .timestampMs)
                .map { Timestamp(milliseconds: $0) },
            clock: try bytes(.clock, .clockBase64, .clockHex, max: Self.clockSizeMax) ?? []
        )
    }
}
