import HoldfastBytes
import HoldfastCore
import HoldfastStoreTools
import HoldfastTextFormats

// The header of a dump lists each queue with its anchors: the digests from which its hash chain continues after a gap.

extension DumpHeader {
    /// The maximum number of one queue's anchors in a line.
    private static let anchorsPerLine = 1024
    /// Version 1 has neither further lines of anchors nor start positions.
    private static let newestVersion: UInt64 = 2

    /// The first line of a dump, followed by lines with the anchors that do not fit into it.
    var lines: [JSON] {
        var (queues, continued): ([JSON], [JSON]) = ([], [])
        for region in regions {
            let anchors = region.anchors.sorted { $0.key < $1.key }
            func part(from start: Int) -> (String, JSON) {
                let objects = anchors[start...].prefix(Self.anchorsPerLine).map { position, digest in
                    JSON.object([("before", position.json), ("chain", digest.text.json)])
                }
                return ("anchors", .written(JSON.array(objects).text))
            }
            let name = ("region", region.region.json)
            let range = [("head", region.head.json), ("through", region.through.json)]
            queues.append(.object([name, ("queue", UInt64(region.queue).json)] + range + [part(from: 0)]))
            for start in stride(from: Self.anchorsPerLine, to: anchors.count, by: Self.anchorsPerLine) {
                continued.append(.object([name, part(from: start)]))
            }
        }
        let first = JSON.object([
            ("dump", "holdfast".json), ("version", Self.newestVersion.json),
            ("formatVersion", UInt64(Superblock.currentVersion).json), ("storeUUID", store.description.json),
            ("createdMs", created.json), ("regions", queues.json),
        ])
        return [first] + continued
    }

    /// Decodes the queues in the first line of a dump.
    static func regions(in members: [String: JSON]) throws(MalformedLine) -> [Region] {
        guard members["dump"]?.stringValue == "holdfast", case .array(let values)? = members["regions"] else {
            throw MalformedLine("it is not the header of a dump")
        }
        guard (1...newestVersion).contains(members["version"]?.unsignedValue ?? 0) else {
            throw MalformedLine("this program reads only dumps of the versions 1 to \(newestVersion)")
        }
        return try values.map { (value) throws(MalformedLine) in
            guard let fields = value.members, let region = fields["region"]?.region,
                let queue = fields["queue"]?.unsignedValue.flatMap({ UInt32(exactly: $0) }),
                let head = fields["head"]?.unsignedValue, let through = fields["through"]?.unsignedValue,
                case .array(let list)? = fields["anchors"]
            else { throw MalformedLine("a region in the header is malformed") }
            let digests = try anchors(in: list, of: region)
            return Region(region: region, queue: queue, head: head, through: through, anchors: digests)
        }
    }

    /// Decodes a list of anchors, and returns them by position.
    static func anchors(in list: [JSON], of region: RegionID) throws(MalformedLine) -> [UInt64: Hash128] {
        var digests: [UInt64: Hash128] = [:]
        for anchor in list {
            guard let members = anchor.members, let before = members["before"]?.unsignedValue,
                let chain = members["chain"]?.stringValue.flatMap({ Hash128(text: $0) })
            else { throw MalformedLine("an anchor of region '\(region)' is malformed") }
            digests[before] = chain
        }
        return digests
    }
}
