private import HoldfastBytes
package import RegionFailover

/// What a program passed when it last opened the store: the row `declared` of the superblock.
///
/// The next start applies only what the program has changed since, so that an operator's changes survive.
package struct DeclaredSettings: Sendable, Hashable {
    package static let key = Key.text(Superblock.Name.declared.rawValue)

    package var configuration: FailoverConfiguration
    package var limits: QueueLimits

    package init(_ configuration: FailoverConfiguration, limits: QueueLimits) {
        self.configuration = configuration
        self.limits = limits
    }

    package func encoded() -> [UInt8] {
        let fields = ControllerRows.configuration(configuration)
        // The limits have no encoding of their own.
        var row = RegionRow(number: 0)
        row.limits = limits
        var bytes = [UInt8](bigEndian: configuration.leaseMilliseconds ?? 0)
        bytes.append(varint: UInt64(fields.count))
        return bytes + fields + row.encoded()
    }

    package init(decoding fields: Span<UInt8>) throws(FormatError) {
        var reader = ByteReader(fields)
        let lease = try reader.signed("lease")
        let settings = try reader.array(try reader.length("configuration", limit: reader.remaining), "configuration")
        let row = try reader.array(reader.remaining, "limits")
        configuration = try ControllerRows.configuration(decoding: settings.span)
        configuration.leaseMilliseconds = lease == 0 ? nil : lease
        limits = try RegionRow(decoding: row.span).limits
    }
}
