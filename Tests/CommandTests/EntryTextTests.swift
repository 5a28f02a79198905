import Foundation
import Holdfast
import HoldfastTesting
import HoldfastTextFormats
import TestSupport
import Testing

@Suite("An entry as JSON text", .throttled) struct EntryTextTests {
    /// Bytes of every kind: letters, characters with an escape, longer characters, and some that are not UTF-8.
    private static func bytes(_ random: inout SplitMix64) -> [UInt8] {
        let odd = ["\"", "\\", "\n", "\r", "\t", "\0", "\u{1F}", "\u{7F}", "\u{80}", "\u{9F}", "\u{A0}", "é", "€", "😀"]
        var bytes: [UInt8] = []
        let size = Int.random(in: 0...600, using: &random)
        // Some have no odd character, some only a few, so that there are long plain parts.
        let share = [0, 1, 20].randomElement(using: &random) ?? 0
        while bytes.count < size {
            let isOdd = Int.random(in: 0..<100, using: &random) < share
            let letter = String(UnicodeScalar(UInt8.random(in: 0x20...0x7E, using: &random)))
            bytes += Array((isOdd ? odd.randomElement(using: &random) ?? "" : letter).utf8)
        }
        if Int.random(in: 0..<4, using: &random) == 0 { bytes.append(UInt8.random(in: 0x80...0xFF, using: &random)) }
        return bytes
    }

    /// A string of JSON, made scalar by scalar.
    private static func quoted(_ text: String) -> String {
        let named: [Unicode.Scalar: String] = ["\"": "\\\"", "\\": "\\\\", "\n": "\\n", "\r": "\\r", "\t": "\\t"]
        return "\""
            + text.unicodeScalars.map { scalar in
                if let name = named[scalar] { return name }
                let isControl = scalar.value < 0x20 || (0x7F..<0xA0).contains(scalar.value)
                return isControl ? "\\u" + String(format: "%04x", scalar.value) : String(scalar)
            }
            .joined() + "\""
    }

    /// The member for `bytes`, by the description of `--values`.
    private static func member(_ name: String, _ bytes: [UInt8], _ form: ValueForm) -> String {
        let text = String(validating: bytes, as: UTF8.self)
        return switch form {
        case .utf8 where text != nil: #""\#(name)":\#(quoted(text ?? ""))"#
        case .hex: #""\#(name)Hex":"\#(bytes.map { String(format: "%02x", $0) }.joined())""#
        default: #""\#(name)Base64":"\#(Data(bytes).base64EncodedString())""#
        }
    }

    @Test("each member has its exact text, whatever the bytes are", arguments: Rounds.seeds(1, thorough: 4))
    func members(seed: UInt64) throws {
        var random = SplitMix64(seed: seed)
        for _ in 0..<300 {
            let (key, value, clock) = (Self.bytes(&random), Self.bytes(&random), Self.bytes(&random))
            let numbers = [0, 9, 10, 1 << 53, .max - 1, .max, random.next()] as [UInt64]
            let (life, sequence) = (numbers.randomElement(using: &random) ?? 0, random.next() >> (random.next() % 64))
            let time = [Int64.min, -1, 0, 1_700_000_000_000, .max].randomElement(using: &random) ?? 0
            let write = OutstandingWrite(
                origin: "us-east-1",
                incarnation: life,
                sequence: sequence,
                key: key,
                value: value,
                kind: .delete,
                timestamp: Timestamp(milliseconds: time),
                clock: clock
            )
            let entry = QueueEntry(position: sequence, enqueuedAt: Timestamp(milliseconds: time), write: write)
            for form in [ValueForm.hex, .base64, .utf8] {
                let isText = String(validating: key, as: UTF8.self) != nil
                let members = [
                    #""region":"eu","position":\#(sequence),"origin":"us-east-1","incarnation":\#(life)"#,
                    #""sequence":\#(sequence),"kind":"delete""#, Self.member("key", key, isText ? .utf8 : form),
                    Self.member("value", value, form), clock.isEmpty ? nil : Self.member("clock", clock, form),
                    #""timestampMs":\#(time),"enqueuedAtMs":\#(time)"#,
                ]
                #expect(
                    entry.json("eu", form).line == "{\(members.compactMap { $0 }.joined(separator: ","))}",
                    "\(form)"
                )
            }
        }
    }
}
