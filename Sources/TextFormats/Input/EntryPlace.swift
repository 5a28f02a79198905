package import RegionFailover

/// The region, position and enqueue time of an entry, read from its JSON object.
package struct EntryPlace {
    package let region: RegionID
    package let position: UInt64
    package let enqueuedAt: Timestamp

    /// Reads only the region, position and enqueue time of an object; returns nil if it is not in the format of `dump`.
    ///
    /// `before`: The region of the previous entry, which is reused if it is the same, to avoid an allocation.
    package init?(_ object: InputObject, before: RegionID? = nil) {
        var scanner = JSONScanner(object.text.span)
        var (region, position, time): (RegionID?, UInt64?, UInt64?) = (nil, nil, nil)
        scanner.skipSpace()
        guard scanner.consume(UInt8(ascii: "{")) else { return nil }
        do throws(JSONError) {
            var isFirst = true
            while let name = try scanner.name(isFirst: isFirst) {
                isFirst = false
                switch try scanner.writeName(name) {
                case .region where scanner.next == UInt8(ascii: "\""):
                    let text = try scanner.bytes(of: scanner.text())
                    let isSame = before.map { text.elementsEqual($0.rawValue.utf8) } ?? false
                    region = isSame ? before : RegionID(utf8: text)
                case .position: position = try Self.number(&scanner)
                case .enqueuedAtMs: time = try Self.number(&scanner)
                case nil: return nil
                default:
                    // Skip a string without decoding its escapes, which are validated later, when the write is decoded.
                    if scanner.next == UInt8(ascii: "\"") { _ = try scanner.text() } else { try scanner.skipValue() }
                }
            }
        } catch {
            return nil
        }
        guard let region, let position, let time = time.flatMap(Int64.init(exactly:)) else { return nil }
        (self.region, self.position, enqueuedAt) = (region, position, Timestamp(milliseconds: time))
    }

    private static func number(_ scanner: inout JSONScanner) throws(JSONError) -> UInt64? {
        let range = try scanner.number()
        guard let number = try? scanner.wholeNumber(range), !number.isNegative else { return nil }
        return number.magnitude
    }
}
