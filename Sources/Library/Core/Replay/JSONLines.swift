package import HoldfastTextFormats
package import RegionFailover
public import ReplayFormat
public import ReplayStore

// The JSON Lines wire format in which entries are delivered to other regions.

extension ReplayBatch {
    /// The entries as JSON lines: one object for each, in order, each followed by a newline.
    ///
    /// `HTTPSink` posts this body, and documents its fields. The receiver decodes it with `[QueueEntry](jsonLines:)`.
    public var jsonLines: [UInt8] { jsonLines(values: .base64) }

    /// The batch as JSON lines, with the values in the given form.
    ///
    /// `hasBoundaries`: Whether to add the field `continues`. The last line always has it, which tells a node that the
    /// batch is not one append.
    package func jsonLines(values: ValueForm, hasBoundaries: Bool = false) -> [UInt8] {
        var lines: [UInt8] = []
        lines.reserveCapacity(entries.rawBytes / 3 * 4 + entries.count * 192)
        let last = through
        for entry in entries {
            let isStated = hasBoundaries && (entry.continues || entry.position == last)
            entry.json(region, values, continues: isStated ? entry.continues : nil).write(into: &lines)
            lines.append(UInt8(ascii: "\n"))
        }
        return lines
    }
}

extension [QueueEntry] {
    /// Decodes a body in the format of ``ReplayBatch/jsonLines`` into its entries, in order and with their positions.
    ///
    /// - Parameter lines: The whole body, such as the `readableBytesView` of a `ByteBuffer`. Limit its size before you
    ///   read it into memory: ``ReplaySettings`` limits that of a batch.
    /// - Throws: ``HoldfastError`` with `invalidConfiguration` if any line is not a complete entry. The message names
    ///   the line and the problem, and quotes no data. In that case, respond with status 400 and apply nothing.
    public init(jsonLines lines: some Sequence<UInt8>) throws(HoldfastError) {
        self = try Self.decode(jsonLines: Swift.Array(lines)).entries
    }

    /// Decodes a body, and also returns the region in its last line.
    package static func decode(jsonLines body: [UInt8]) throws(HoldfastError) -> (entries: Self, region: RegionID?) {
        var (entries, region): (Self, RegionID?) = ([], nil)
        var splitter = ObjectSplitter(lengthMax: Swift.max(1, body.count))
        // Feed the splitter the body, and then an empty array, which signals the end of the input.
        for piece in [body, []] {
            splitter.feed(piece)
            while let object = splitter.next() {
                do throws(MalformedLine) {
                    let fields = try WriteFields(object, before: entries.last?.write.origin)
                    entries.append(try QueueEntry(fields))
                    region = fields.region
                } catch {
                    throw .postedLines("\(object.place(line: error.line).name) of the posted body: \(error.reason).")
                }
            }
        }
        return (entries, region)
    }
}

extension HoldfastError {
    fileprivate static func postedLines(_ fault: String) -> Self {
        .invalid(
            field: "jsonLines",
            "\(fault) Nothing was changed. Post the format that 'jsonLines' or HTTPSink produces."
        )
    }
}
