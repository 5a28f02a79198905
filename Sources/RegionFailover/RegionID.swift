/// The name of a region, such as `eu-west-1`.
///
/// A name has 1 to ``lengthMax`` bytes out of `A-Z a-z 0-9 . _ -`. Names are ordered by their bytes, like the keys on
/// disk. Only ASCII is allowed, because Swift's `String` treats canonically equivalent Unicode strings as equal even if
/// their bytes differ.
public struct RegionID: Sendable, Hashable {
    /// The maximum length of a name, in bytes.
    public static let lengthMax = 63

    /// The name as text; ASCII only.
    public let rawValue: String

    /// Creates a region name from untrusted text.
    ///
    /// Pass a variable, not a literal: Swift takes `RegionID("eu")` as a string literal of this type, which traps if
    /// the name is invalid.
    ///
    /// - Parameter name: 1 to ``lengthMax`` bytes out of `A-Z a-z 0-9 . _ -`.
    /// - Throws: ``FailoverError/Code-swift.struct/invalidConfiguration`` with the field `region`, if the name is
    ///   invalid.
    public init(_ name: String) throws(FailoverError) {
        guard Self.isValidName(name.utf8) else {
            let shown = String(decoding: name.utf8.prefix(Self.lengthMax + 1), as: UTF8.self)
            throw .invalidConfiguration(field: "region", "'\(shown)' is not the name of a region. \(Self.syntax)")
        }
        self.rawValue = name
    }

    /// Creates a region name from bytes, such as a key on disk.
    ///
    /// - Parameter utf8: 1 to ``lengthMax`` bytes out of `A-Z a-z 0-9 . _ -`; for anything else the result is nil.
    @inlinable public init?(utf8: some Collection<UInt8>) {
        guard Self.isValidName(utf8) else { return nil }
        self.rawValue = String(decoding: utf8, as: UTF8.self)
    }

    private static let syntax = "A name has 1 to \(lengthMax) characters out of A-Z a-z 0-9 . _ - only."

    @inlinable static func isValidName(_ bytes: some Collection<UInt8>) -> Bool {
        (1...lengthMax).contains(bytes.count) && bytes.allSatisfy(isNameByte)
    }

    @inlinable static func isNameByte(_ byte: UInt8) -> Bool {
        switch byte {
        case UInt8(ascii: "A")...UInt8(ascii: "Z"), UInt8(ascii: "a")...UInt8(ascii: "z"): true
        case UInt8(ascii: "0")...UInt8(ascii: "9"): true
        case UInt8(ascii: "."), UInt8(ascii: "_"), UInt8(ascii: "-"): true
        default: false
        }
    }
}

extension RegionID: Comparable {
    /// Orders names by their bytes.
    ///
    /// Names are ASCII, and `String` orders ASCII text by its bytes.
    public static func < (lhs: Self, rhs: Self) -> Bool { lhs.rawValue < rhs.rawValue }
}

extension RegionID: CustomStringConvertible {
    /// The name itself.
    public var description: String { rawValue }
}

extension RegionID: ExpressibleByStringLiteral {
    /// Creates a region name from a literal in the source; traps if the name is invalid.
    ///
    /// - Parameter value: 1 to ``lengthMax`` bytes out of `A-Z a-z 0-9 . _ -`.
    public init(stringLiteral value: String) {
        precondition(Self.isValidName(value.utf8), "'\(value)' is not the name of a region. \(Self.syntax)")
        self.rawValue = value
    }
}

extension RegionID: Codable {
    /// Decodes a name from a string; throws `DecodingError` if the name is invalid.
    public init(from decoder: any Decoder) throws {
        let container = try decoder.singleValueContainer()
        let name = try container.decode(String.self)
        do throws(FailoverError) {
            self = try Self(name)
        } catch {
            throw DecodingError.dataCorruptedError(in: container, debugDescription: error.message)
        }
    }

    /// Encodes the name as a string.
    ///
    /// Swift encodes a dictionary with such keys as an array. For a JSON object, use ``rawValue`` as the key.
    public func encode(to encoder: any Encoder) throws {
        var container = encoder.singleValueContainer()
        try container.encode(rawValue)
    }
}
