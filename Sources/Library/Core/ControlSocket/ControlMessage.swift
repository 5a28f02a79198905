package import HoldfastTextFormats
internal import RegionFailover
package import ReplayFormat
package import ReplayStore

/// A request or response on the control socket; `Documentation/API.md` specifies the wire format.
package struct ControlMessage: Sendable {
    /// The message body: the lines after the first one.
    package enum Content: Sendable {
        case none
        case writes([OutstandingWrite])
        /// Writes without an identity, to which the store assigns sequence numbers.
        case new([NewWrite])
        /// The entries of a batch; the field "region" names their region.
        case entries(QueueEntries)
    }

    package var kind: String
    package var members: JSONFields
    package var content = Content.none
    /// Whether a decoded write had a position or an enqueue time, which shows that it comes from another queue.
    private(set) var hasOldWrites = false

    /// The newest protocol version that this build supports.
    package static let version: UInt32 = 1
    /// The maximum size of a message, which allows for the largest append in base64 with its field names.
    static let bytesMax = 128 << 20

    package init(_ kind: String, _ members: JSONFields = [:], _ content: Content = .none) {
        (self.kind, self.members, self.content) = (kind, members, content)
    }

    /// Creates the response to a failed request.
    package init(_ error: HoldfastError) { self.init("error", error.allMembers) }

    /// Encodes the message with its length prefix.
    package func encoded() -> [UInt8] {
        var bytes: [UInt8] = [0, 0, 0, 0] + kind.utf8 + [UInt8(ascii: " ")]
        func add(_ line: JSON) {
            line.write(into: &bytes)
            bytes.append(Self.newline)
        }
        func add<Write>(_ writes: [Write], endingAppendAt ends: (Write) -> Bool, _ fields: (Write) -> [(String, JSON)])
        {
            let hasBoundaries = writes.dropLast().contains(where: ends)
            for (index, write) in writes.enumerated() {
                let continues = index < writes.count - 1 && !ends(write)
                // The first line always has the field, which tells the reader that the others end an append without it.
                let isStated = hasBoundaries && (continues || index == 0)
                add(.object(fields(write) + (isStated ? [("continues", .bool(continues))] : [])))
            }
        }
        add(members.json)
        switch content {
        case .none: break
        case .writes(let writes): add(writes, endingAppendAt: \.endsAppend) { $0.members(.base64) }
        case .new(let writes): add(writes, endingAppendAt: \.endsAppend) { $0.jsonFields }
        case .entries(let entries):
            guard let region = try? members.required("region", RegionID.self) else { break }
            let hasBoundaries = (try? members.optional("continues")) == true
            for entry in entries {
                add(entry.json(region, .base64, continues: hasBoundaries && entry.continues ? true : nil))
            }
        }
        let length = UInt32(clamping: bytes.count - 4)
        for place in 0..<4 { bytes[place] = UInt8(truncatingIfNeeded: length >> (24 - 8 * UInt32(place))) }
        return bytes
    }

    private static let newline = UInt8(ascii: "\n")
    private static let kindBytesMax = 32

    /// Decodes a message without its length prefix.
    package init(decoding bytes: ArraySlice<UInt8>) throws(HoldfastError) {
        var rest = bytes
        func line() -> ArraySlice<UInt8> {
            let line = rest.prefix { $0 != Self.newline }
            rest = rest.dropFirst(line.count + 1)
            return line
        }
        let head = line()
        let word = head.prefix { $0 != UInt8(ascii: " ") }
        guard (1...Self.kindBytesMax).contains(word.count),
            word.allSatisfy({ $0 == UInt8(ascii: "-") || (UInt8(ascii: "a")...UInt8(ascii: "z")).contains($0) })
        else { throw .malformed("it does not begin with a kind, such as 'hello', and a space") }
        self.init(String(decoding: word, as: UTF8.self))
        do throws(JSONError) {
            let text = Array(head.dropFirst(word.count + 1))
            guard let members = text.isEmpty ? [:] : JSONFields(json: try JSON(InputObject(text))) else {
                throw JSONError("its first line has no JSON object")
            }
            self.members = members
        } catch {
            throw .malformed(error.description)
        }
        guard !rest.isEmpty else { return }
        var (writes, entries) = (RequestWrites(), [QueueEntry]())
        while !rest.isEmpty {
            let (object, count) = (InputObject(Array(line())), writes.count)
            try StoreLimits.checkCall(count + 1, isAll: false)
            do throws(MalformedLine) {
                guard kind != "ok" else {
                    entries.append(try QueueEntry(object, before: entries.last?.write.origin))
                    continue
                }
                try writes.add(object)
            } catch {
                var malformed = HoldfastError.malformed("in write \(count), counted from 0, \(error.reason)")
                malformed.index = count
                throw malformed
            }
        }
        hasOldWrites = writes.decoder.hasOldWrites
        content =
            kind == "ok"
            ? .entries(QueueEntries(entries)) : writes.new.isEmpty ? .writes(writes.known) : .new(writes.new)
    }

    /// Reads fields of the message, and reports a missing or invalid one as `malformedRequest`.
    package func read<Value>(_ body: (JSONFields) throws(JSONError) -> Value) throws(HoldfastError) -> Value {
        do throws(JSONError) { return try body(members) } catch { throw .malformed(error.description) }
    }
}

/// Reassembles length-prefixed messages from the byte stream of a connection.
///
/// It allocates only for bytes that have arrived, so a large length prefix alone cannot exhaust memory.
struct MessageBuffer {
    private var bytes: [UInt8] = []

    var count: Int { bytes.count }

    /// The length of the first message, including its four-byte prefix; nil until the prefix has arrived.
    private var length: Int? { bytes.count < 4 ? nil : bytes[..<4].reduce(0) { $0 << 8 | Int($1) } + 4 }

    /// How many bytes to ask the socket for.
    var wanted: Int { min(max((length ?? 0) - bytes.count, 1024), 256 << 10) }

    mutating func add(_ more: [UInt8]) { if bytes.isEmpty { bytes = more } else { bytes += more } }

    /// Removes the first message, and returns it without its prefix; nil until all of it has arrived.
    mutating func popMessage() throws(HoldfastError) -> ArraySlice<UInt8>? {
        guard let length else { return nil }
        guard length - 4 <= ControlMessage.bytesMax else {
            throw .tooLarge(
                "A message has at most \(ControlMessage.bytesMax) bytes; this one announces \(length - 4). Split it.",
                index: nil,
                limit: "messageBytes"
            )
        }
        guard bytes.count >= length else { return nil }
        defer { bytes = Array(bytes[length...]) }
        return bytes[4..<length]
    }
}

extension NewWrite {
    fileprivate var jsonFields: [(String, JSON)] {
        let bytes = [("key", key), ("value", value), ("clock", clock)].flatMap(ValueForm.base64.members)
        return [("kind", kind.name.json), ("timestampMs", timestamp.json)] + bytes
    }
}

extension HoldfastError {
    /// The error for a message that does not follow the protocol.
    static func malformed(_ why: String) -> Self {
        // A reason from the HTTP API's parsers already ends with a full stop.
        let sentence = why.last == "." ? why : why + "."
        return Self(
            code: .malformedRequest,
            message: "The message is malformed: \(sentence) Nothing was changed. See the article 'The control socket'."
        )
    }
}
