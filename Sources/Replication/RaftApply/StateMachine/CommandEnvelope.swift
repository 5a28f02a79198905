internal import HoldfastBytes
package import RegionFailover
internal import ReplayFormat
package import ReplayStore

/// A command as the log stores it, with its identity and the time of the proposal.
///
/// The encoding has these fields, with their sizes in bytes and all numbers big-endian: envelope version (1), command
/// kind (1), kind version (1), session (16), sequence (8), part (4), parts (4), `respondedBelow` (8), now (8), elapsed
/// (8), the payload, and an XXH3-64 checksum of all preceding bytes (8).
///
/// The encoding does not depend on a library, because a command must have the same bytes in every version. The checksum
/// lets the state machine detect damaged bytes.
package struct CommandEnvelope: Sendable, Hashable {
    /// The command's identity; a retry uses the same one.
    package var id: ProposalID
    /// How many parts the command has; 1 if it fits in one entry.
    package var parts: UInt32
    /// The session's low-water mark: the client needs no outcome below this sequence number, so replicas delete them.
    package var respondedBelow: UInt64
    /// When the command was proposed.
    package var now: Timestamp
    /// How long before ``now`` the proposer's last applied entry was proposed, in milliseconds.
    ///
    /// The proposer knows this from its monotonic clock, or from the wall clocks of a majority of the members.
    package var elapsedMilliseconds: Int64
    /// The kind of the command: ``openSession`` or ``checkDigest``, or the state machine's own.
    package var kind: UInt8
    /// The version of the payload.
    package var kindVersion: UInt8
    /// The encoded command, or a part of it.
    package var payload: [UInt8]

    /// The command kind that opens a client session, which every state machine supports.
    ///
    /// The session's ID consists of the entry's index and the envelope's nonce.
    package static let openSession: UInt8 = 1
    /// The command kind that makes a replica store a digest of its state, which every state machine supports.
    ///
    /// The digest covers the state just before the command's entry.
    package static let checkDigest: UInt8 = 2
    /// The lowest value of ``kind`` that a state machine can use for its own commands.
    package static let firstKind: UInt8 = 16

    private static let version: UInt8 = 1
    private static let headerSize = 3 + 16 + 8 + 4 + 4 + 8 + 8 + 8
    /// The size of an envelope without its payload.
    package static let overheadBytes = headerSize + 8

    /// Creates an envelope.
    package init(
        id: ProposalID,
        parts: UInt32 = 1,
        respondedBelow: UInt64,
        now: Timestamp,
        elapsedMilliseconds: Int64 = 0,
        kind: UInt8,
        kindVersion: UInt8 = 1,
        payload: [UInt8]
    ) {
        self.id = id
        self.parts = parts
        self.respondedBelow = respondedBelow
        self.now = now
        self.elapsedMilliseconds = elapsedMilliseconds
        self.kind = kind
        self.kindVersion = kindVersion
        self.payload = payload
    }

    /// Encodes the envelope as the bytes of an entry.
    package func encoded() -> [UInt8] {
        var bytes: [UInt8] = [Self.version, kind, kindVersion]
        bytes.reserveCapacity(Self.overheadBytes + payload.count)
        bytes.append(bigEndian: id.session.index)
        bytes.append(bigEndian: id.session.nonce)
        bytes.append(bigEndian: id.sequence)
        bytes.append(bigEndian: id.part)
        bytes.append(bigEndian: parts)
        bytes.append(bigEndian: respondedBelow)
        bytes.append(bigEndian: now.milliseconds)
        bytes.append(bigEndian: elapsedMilliseconds)
        bytes.append(contentsOf: payload)
        bytes.append(bigEndian: XXH3.hash64(bytes.span))
        return bytes
    }

    /// Decodes the bytes of an entry.
    ///
    /// - Throws: `HoldfastError`, with `unknownCommand` for a newer version, and `damaged` for bytes that are not a
    ///   command.
    package init(decoding bytes: [UInt8]) throws(HoldfastError) {
        do throws(FormatError) {
            try self.init(reading: bytes)
        } catch {
            let isNewer = bytes.first.map { $0 > Self.version } ?? false
            throw HoldfastError(
                code: isNewer ? .unknownCommand : .damaged,
                message: isNewer
                    ? "The log has a command in version \(bytes.first ?? 0) of its envelope; this program knows "
                        + "version \(Self.version). Nothing was applied. Use a newer version of Holdfast."
                    : "Invalid command in the log: \(error.description). Nothing of it was applied."
            )
        }
    }

    /// Reads the log index that opened an encoded command's session; 0 if the command itself opens a session.
    static func sessionIndex(of bytes: [UInt8]) -> UInt64 {
        bytes.count < overheadBytes ? 0 : bytes.span.bigEndian(at: 3)
    }

    /// The kind of an encoded envelope, without decoding the rest.
    static func kind(of bytes: [UInt8]) -> UInt8 { bytes.count < overheadBytes ? 0 : bytes[1] }

    /// Reads the checksum at the end of an encoded command, without verifying it; 0 if the bytes are too short.
    static func checksum(of bytes: [UInt8]) -> UInt64 {
        bytes.count < 8 ? 0 : bytes.span.bigEndian(at: bytes.count - 8)
    }

    /// Whether the bytes end with their own checksum, as an envelope of any version does.
    static func hasChecksum(_ bytes: [UInt8]) -> Bool {
        bytes.count > 8 && XXH3.hash64(bytes.span.extracting(..<(bytes.count - 8))) == checksum(of: bytes)
    }

    private init(reading bytes: [UInt8]) throws(FormatError) {
        guard bytes.count >= Self.overheadBytes else { throw FormatError("it has \(bytes.count) bytes") }
        let content = bytes.span.extracting(..<(bytes.count - 8))
        guard bytes.first == Self.version else { throw FormatError("its version is \(bytes.first ?? 0)") }
        guard Self.hasChecksum(bytes) else { throw FormatError("its checksum is wrong") }
        var reader = ByteReader(content)
        _ = try reader.byte("version")
        kind = try reader.byte("kind")
        kindVersion = try reader.byte("kind's version")
        let session = SessionID(
            index: try reader.number(UInt64.self, "session"),
            nonce: try reader.number(UInt64.self, "session")
        )
        let sequence = try reader.number(UInt64.self, "sequence")
        id = ProposalID(session: session, sequence: sequence, part: try reader.number(UInt32.self, "part"))
        parts = try reader.number(UInt32.self, "parts")
        respondedBelow = try reader.number(UInt64.self, "responded below")
        now = Timestamp(milliseconds: try reader.signed("now"))
        elapsedMilliseconds = try reader.signed("elapsed")
        payload = try reader.array(reader.remaining, "payload")
    }
}
