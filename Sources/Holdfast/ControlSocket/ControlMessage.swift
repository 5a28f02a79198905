package import HoldfastTextFormats
internal import RegionFailover
package import ReplayFormat
package import ReplayStore

/// A request or response on the control socket; `Documentation/ControlSocket.md` specifies the wire format.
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
        add(members.json)
        switch content {
        case .none: break
        case .writes(let writes): for write in writes { add(.object(write.members(.base64))) }
        case .new(let writes): for write in writes { add(.object(write.members)) }
        case .entries(let entries):
            guard let region = try? members.required("region", RegionID.self) else { break }
            for entry in entries { add(entry.json(region, .base64)) }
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
        var (known, new, entries): ([OutstandingWrite], [NewWrite], [QueueEntry]) = ([], [], [])
        var decoder = InputWrites()
        while !rest.isEmpty {
            let (object, count) = (InputObject(Array(line())), known.count + new.count)
            try StoreLimits.checkCall(count + 1, isAll: false)
            do throws(MalformedLine) {
                guard kind != "ok" else {
                    entries.append(try QueueEntry(object, before: entries.last?.write.origin))
                    continue
                }
                switch try decoder.decode(object) {
                case .known(let write): known.append(write)
                case .new(let write): new.append(write)
                }
            } catch {
                var malformed = HoldfastError.malformed("in write \(count), counted from 0, \(error.reason)")
                malformed.index = count
                throw malformed
            }
        }
        hasOldWrites = decoder.hasOldWrites
        content = kind == "ok" ? .entries(QueueEntries(entries)) : new.isEmpty ? .writes(known) : .new(new)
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
    fileprivate var members: [(String, JSON)] {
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
