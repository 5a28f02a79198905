import Foundation
import Holdfast
import HoldfastTesting
import TestSupport
import Testing

@testable import HoldfastTextFormats

/// The writes of an input that arrives in pieces, and the errors of its malformed parts.
func readInput(_ input: [UInt8], pieces: Int = .max) -> (writes: [OutstandingWrite], faults: [String]) {
    var splitter = ObjectSplitter(lengthMax: 1 << 20)
    var (writes, faults): ([OutstandingWrite], [String]) = ([], [])
    var rest = input[...]
    while true {
        let piece = Array(rest.prefix(pieces))
        rest = rest.dropFirst(piece.count)
        splitter.feed(piece)
        while let object = splitter.next() {
            do throws(MalformedLine) {
                writes.append(try OutstandingWrite(object, incarnation: nil, before: writes.last?.origin))
            } catch {
                faults.append("\(object.place(line: error.line).name): \(error.reason)")
            }
        }
        if piece.isEmpty { return (writes, faults) }
    }
}

@Suite("Forms of a write in the input", .throttled) struct InputFormTests {
    private static let objects = (1...3).map { number in
        #"{"origin":"us-east-1","incarnation":1,"sequence":\#(number),"key":"user:7","value":"Zoë, {paid} [12.50] 😀"}"#
    }

    private static let writes = (1...3).map { number in
        OutstandingWrite(
            origin: "us-east-1",
            incarnation: 1,
            sequence: UInt64(number),
            key: "user:7",
            value: "Zoë, {paid} [12.50] 😀"
        )
    }

    /// Spreads an object over several lines, each of which starts with `indent`.
    private static func spread(_ object: String, _ indent: String = "  ") -> String {
        object.replacing(#","i"#, with: ",\n\(indent)\"i").replacing(#","s"#, with: ",\n\(indent)\"s")
            .replacing(#","k"#, with: ",\n\(indent)\"k").replacing(#","v"#, with: ",\n\(indent)\"v")
    }

    private static let lines = objects.joined(separator: "\n") + "\n"

    private static let forms: [(name: String, text: String)] = {
        let spreads = objects.map { "{\n" + spread($0).dropFirst().dropLast() + "\n}" }
        return [
            ("lines", lines), ("no last line end", String(lines.dropLast())),
            ("CR LF", lines.replacing("\n", with: "\r\n")), ("CR", lines.replacing("\n", with: "\r")),
            ("blank lines", "\n \n" + lines.replacing("\n", with: "\n\t\n")), ("a mark", "\u{FEFF}" + lines),
            ("marks of joined files", lines.replacing("\n", with: "\n\u{FEFF}")),
            ("one array", "[" + objects.joined(separator: ",") + "]"),
            ("an array of lines", "[\n" + objects.joined(separator: ",\n") + "\n]\n"),
            ("commas first", "[ " + objects.joined(separator: "\n, ") + "\n]"),
            ("several arrays", objects.map { "[\($0)]" }.joined(separator: "\n")), ("no array", "[]\n" + lines),
            ("spread", spreads.joined(separator: "\n")),
            ("spread array", "[\n" + spreads.joined(separator: ",\n") + "\n]"),
            ("spread array of CR LF", ("[" + spreads.joined(separator: ", ") + "]").replacing("\n", with: "\r\n")),
            ("a word on its own line", objects.map { $0.dropLast() + ",\"clock\":\nnull}" }.joined(separator: "\n")),
            ("written by hand", objects.map { spread($0, " ") }.joined(separator: "\n")),
            ("one behind the other", objects.joined()), ("a text sequence", objects.map { "\u{1E}\($0)\n" }.joined()),
        ]
    }()

    @Test("a write is the same in every form, and in pieces of any length", arguments: forms.indices)
    func sameWrites(index: Int) {
        let (name, text) = Self.forms[index]
        for pieces in [Int.max, 1, 2, 3, 7, 64] {
            let (writes, faults) = readInput(Array(text.utf8), pieces: pieces)
            #expect(writes == Self.writes && faults.isEmpty, "\(name), \(pieces): \(faults)")
        }
    }

    @Test("a write is returned as soon as its line is complete") func atOnce() throws {
        for object in Self.objects + [Self.spread(Self.objects[0])] {
            var splitter = ObjectSplitter(lengthMax: 1 << 20)
            splitter.feed(Array((object + "\n").utf8))
            #expect(splitter.next().map { Array($0.text) } == Array(object.utf8))
        }
    }

    @Test("a write is kept even if the lines around it are malformed", arguments: 1...40 as ClosedRange<UInt64>)
    func brokenLines(seed: UInt64) throws {
        var random = SplitMix64(seed: seed)
        var (lines, kept): ([[UInt8]], [UInt64]) = ([], [])
        for sequence in 1...60 as ClosedRange<UInt64> {
            let line =
                #"{"origin":"us","incarnation":1,"sequence":\#(sequence),"key":"k","value":"a \"b\" {c}, [d]","reason":["x"]}"#
            var bytes = Array(line.utf8)
            if Bool.random(using: &random) {
                kept.append(sequence)
            } else {
                let place = Int.random(in: 0..<bytes.count, using: &random)
                switch Int.random(in: 0..<4, using: &random) {
                case 0: bytes.removeSubrange(place...)
                case 1: bytes.remove(at: place)
                case 2: bytes.insert(contentsOf: Array(#"{}[]",:\"#.utf8).shuffled(using: &random).prefix(2), at: place)
                default: bytes[place] = UInt8.random(in: 0x0E...0xFF, using: &random)
                }
            }
            lines.append(bytes)
        }
        let read = readInput(Array(lines.joined(separator: [0x0A])))
        let sequences = Set(read.writes.map(\.sequence))
        #expect(sequences.isSuperset(of: kept), "seed \(seed): \(Set(kept).subtracting(sequences)) \(read.faults)")
    }

    @Test(
        "a malformed object takes only its own lines with it, and none of its parts becomes a write",
        arguments: [
            #"{"origin":"us""#, "# a comment", #"{"key":"5" tall"}"#, "null",
            "{\n  \"key\": \"k\"2\",\n  \"value\":\n    " + objects[0] + "\n}",
        ],
        ["\n", "\r", "\r\n", "\n "]
    )
    func neighbours(broken: String, lineEnd: String) {
        let text = (["", Self.objects[0], broken] + Self.objects[1...]).joined(separator: "\n")
        for pieces in [Int.max, 1] {
            let (writes, faults) = readInput(Array(text.replacing("\n", with: lineEnd).utf8), pieces: pieces)
            #expect(writes == Self.writes && faults.count == 1, "\(faults)")
            #expect(faults.first?.contains(/^Line [34]:/) == true, "\(faults)")
        }
    }

    @Test("a carriage return in a value does not begin another write") func returnInValue() {
        let text = Self.objects[0] + "\n" + #"{"key":"k","value":"a\#r\#(Self.objects[1])\#r"}"# + "\n"
        #expect(readInput(Array(text.utf8)).writes == [Self.writes[0]])
    }

    @Test("a write is parsed as Foundation parses it", arguments: 1...20 as ClosedRange<UInt64>)
    func oracle(seed: UInt64) throws {
        var random = SplitMix64(seed: seed)
        let letters = Array("aZ09 \"\\/\n\r\t\u{8}\u{C}\u{1}\u{7F}\u{80}é€😀{}[]:,")
        for _ in 0..<50 {
            let texts = (0..<2).map { _ in
                String(
                    (0..<Int.random(in: 0..<12, using: &random)).compactMap { _ in letters.randomElement(using: &random)
                    }
                )
            }
            let sequence = UInt64.random(in: 0...(.max), using: &random) >> UInt64.random(in: 0..<64, using: &random)
            let object: [String: Any] = [
                "origin": "us", "incarnation": 1, "sequence": sequence, "key": texts[0], "value": texts[1],
            ]
            let options: JSONSerialization.WritingOptions = Bool.random(using: &random) ? [.prettyPrinted] : []
            var data = try JSONSerialization.data(withJSONObject: object, options: options)
            if Bool.random(using: &random) {
                // Like programs that print only ASCII, and escape everything else.
                let text = String(decoding: data, as: UTF8.self)
                data = Data(
                    text.utf16.map { $0 < 0x80 ? String(UnicodeScalar(UInt8($0))) : String(format: "\\u%04x", $0) }
                        .joined().utf8
                )
            }
            let wanted = try #require(try JSONSerialization.jsonObject(with: data) as? [String: Any])
            let (writes, faults) = readInput(Array(data))
            let write = try #require(writes.first, "\(faults)")
            #expect(write.keyText == wanted["key"] as? String && write.valueText == wanted["value"] as? String)
            #expect(write.sequence == sequence)
        }
    }

    // MARK: Fields

    private func read(_ members: String) -> (writes: [OutstandingWrite], faults: [String]) {
        readInput(Array(#"{"origin":"us","incarnation":1,"key":"k",\#(members)}"#.utf8))
    }

    @Test(
        "a whole number is accepted in every form that other programs write",
        arguments: [
            ("7", 7), ("7.0", 7), ("7e2", 700), ("70.00e-1", 7),
            ("1.797739200000E12", 1_797_739_200_000),
            ("1.7977392E12", 1_797_739_200_000), ("0.0", 0), ("-0", 0), (#""7""#, 7), (#""7.0""#, 7), (#""007""#, 7),
            ("9007199254740991.0", 9_007_199_254_740_991), ("9007199254740993", 9_007_199_254_740_993),
            ("18446744073709551615", UInt64.max),
        ]
    )
    func wholeNumber(text: String, value: UInt64) throws {
        let (writes, faults) = read(#""value":"v","sequence":\#(text)"#)
        #expect(writes.first?.sequence == value, "\(faults)")
    }

    @Test(
        "any other number is refused",
        arguments: [
            "7.5", "1e-1", "0.30000000000000004", "6.75E+17", "1.79774E+12",
            "9007199254740993.0", "-1", "18446744073709551616", #""""#, #""7 ""#, #""0x7""#, "true",
        ]
    )
    func otherNumber(text: String) {
        let (writes, faults) = read(#""value":"v","sequence":\#(text)"#)
        #expect(writes.isEmpty)
        #expect(faults.count == 1 && faults[0].contains(#""sequence" is not a whole number"#), "\(faults)")
    }

    @Test("a number that JSON lacks is named", arguments: ["NaN", "Infinity"])
    func foreignNumber(text: String) { #expect(read(#""sequence":\#(text)"#).faults.first?.contains(text) == true) }

    @Test("null means that a field is missing, and a delete needs no value") func nulls() throws {
        let nulls =
            #""sequence":1,"value":"v","timestampMs":null,"clock":null,"kind":null,"keyBase64":null,"reason":null"#
        let plain = read(#""sequence":1,"value":"v""#)
        #expect(read(nulls).writes == plain.writes && plain.writes.count == 1)
        for value in ["", #","value":null"#, #","value":"""#] {
            let (writes, faults) = read(#""sequence":1,"kind":"delete"\#(value)"#)
            #expect(writes.first?.kind == .delete && writes.first?.value == [], "\(faults)")
        }
        #expect(read(#""sequence":1,"value":null"#).faults.first?.contains(#""value" is missing"#) ?? false)
        #expect(read(#""sequence":1,"value":"v","value":null"#).faults.first?.contains("duplicate name") ?? false)
    }
}
