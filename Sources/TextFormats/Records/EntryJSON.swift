internal import HoldfastBytes
package import RegionFailover
package import ReplayFormat
package import ReplayStore

/// The form in which keys and values are printed.
package enum ValueForm: String, CaseIterable, Sendable {
    case none
    case lengthAndHash = "len-hash"
    case hex, base64, utf8

    /// Whether the form contains all bytes of a value.
    package var carriesBytes: Bool { self != .none && self != .lengthAndHash }
}

extension QueueEntry {
    /// The queue entry as a JSON object, with its value encoded in `form`.
    ///
    /// `continues`: The value of that field; nil leaves it out, for a reader that may not know it.
    package func json(_ region: RegionID, _ form: ValueForm, continues: Bool? = nil) -> JSON {
        let size = write.key.count + write.clock.count + (form.carriesBytes ? write.value.count : 0)
        var object = ObjectText(capacity: 320 + 2 * size)
        object.add(.region) { $0.append(quoting: region.rawValue) }
        object.add(.position) { $0.append(decimal: position) }
        write.addMembers(to: &object, form)
        object.add(.enqueuedAtMs) { $0.append(decimal: enqueuedAt.milliseconds) }
        if let continues { object.add(.continues) { $0.append(contentsOf: (continues ? "true" : "false").utf8) } }
        return object.json()
    }

    /// The entry as a JSON object that has the field `continues` unless its append ends with it.
    package func jsonWithBoundary(_ region: RegionID, _ form: ValueForm) -> JSON {
        json(region, form, continues: continues ? true : nil)
    }
}

extension DeadLetter {
    /// The dead letter as a JSON object, with its value encoded in `form`.
    package func json(_ form: ValueForm) -> JSON {
        var object = ObjectText(capacity: 400 + 2 * write.rawBytes)
        object.add(.region) { $0.append(quoting: region.rawValue) }
        object.add(.position) { $0.append(decimal: position) }
        object.add(.cause) { $0.append(quoting: causeName) }
        object.add(.attempts) { $0.append(decimal: UInt64(attempts)) }
        object.add(.parkedAtMs) { $0.append(decimal: parkedAt.milliseconds) }
        object.add(.enqueuedAtMs) { $0.append(decimal: enqueuedAt.milliseconds) }
        object.add(.reason) { $0.append(quoting: reason) }
        write.addMembers(to: &object, form)
        return object.json()
    }
}

extension OutstandingWrite {
    /// The form in which a table shows the key, which is text wherever possible.
    package func keyForm(beside form: ValueForm) -> ValueForm {
        isText(key.span) ? .utf8 : form.carriesBytes ? form : .lengthAndHash
    }

    package func members(_ form: ValueForm) -> [(String, JSON)] {
        var list = FieldList()
        addMembers(to: &list, form)
        return list.members
    }

    fileprivate func addMembers(to object: inout some ObjectFields, _ form: ValueForm) {
        object.add(.origin) { $0.append(quoting: origin.rawValue) }
        object.add(.incarnation) { $0.append(decimal: incarnation) }
        object.add(.sequence) { $0.append(decimal: sequence) }
        object.add(.kind) { $0.append(quoting: kind.name) }
        (isText(key.span) ? .utf8 : form).addMember(to: &object, .key, key)
        form.addMember(to: &object, .value, value)
        if !clock.isEmpty { form.addMember(to: &object, .clock, clock) }
        if let timestamp { object.add(.timestampMs) { $0.append(decimal: timestamp.milliseconds) } }
    }
}

extension ValueForm {
    /// The JSON fields that encode `bytes` in this form, named after `name`, such as `valueHex` for the name `value`.
    package func members(_ name: String, _ bytes: [UInt8]) -> [(String, JSON)] {
        var list = FieldList()
        addMember(to: &list, BytesName(name), bytes)
        return list.members
    }

    fileprivate func addMember(to object: inout some ObjectFields, _ name: BytesName, _ bytes: [UInt8]) {
        switch self {
        case .none: break
        case .lengthAndHash:
            object.add(name.count) { $0.append(decimal: UInt64(bytes.count)) }
            object.add(name.hash) { text in quote(&text) { $0.append(hexadecimal: XXH3.hash64(bytes.span)) } }
        case .hex: object.add(name.hex) { text in quote(&text) { $0.append(hexadecimal: bytes.span) } }
        case .utf8 where isText(bytes.span): object.add(name.text) { $0.append(quoting: bytes.span) }
        case .utf8, .base64: object.add(name.base64) { text in quote(&text) { $0.append(base64: bytes.span) } }
        }
    }

    /// The text for `bytes` in a table's cell.
    package func text(_ bytes: [UInt8]) -> String {
        var text: [UInt8] = []
        appendText(for: bytes, to: &text)
        return String(decoding: text, as: UTF8.self)
    }

    package func appendText(for bytes: [UInt8], to text: inout [UInt8]) {
        switch self {
        case .none: break
        case .lengthAndHash:
            text.append(decimal: UInt64(bytes.count))
            text.append(contentsOf: " B ".utf8)
            text.append(hexadecimal: XXH3.hash64(bytes.span))
        case .hex: text.append(hexadecimal: bytes.span)
        case .utf8 where isText(bytes.span): text += bytes
        case .utf8, .base64:
            if self == .utf8 { text.append(contentsOf: "base64:".utf8) }
            text.append(base64: bytes.span)
        }
    }
}

/// Appends an opening quote to `text`, then the bytes that `body` appends, and then a closing quote.
private func quote(_ text: inout [UInt8], _ body: (inout [UInt8]) -> Void) {
    text.append(UInt8(ascii: "\""))
    body(&text)
    text.append(UInt8(ascii: "\""))
}

/// Whether the bytes are valid UTF-8.
private func isText(_ bytes: Span<UInt8>) -> Bool {
    // Fast path for ASCII. The loop is branch-free, so that the compiler can vectorise it.
    var bits: UInt8 = 0
    for index in 0..<bytes.count { bits |= bytes[index] }
    return bits < 0x80 || (try? UTF8Span(validating: bytes)) != nil
}
