/// The entries of a block or a frame after which their append continues; all others end an append.
///
/// A batch ends only between two appends. The boundaries are no part of the hash chain, so the same writes have the
/// same digest however they were grouped.
package struct Continuations: Sendable, Hashable {
    /// One bit for each of the up to ``FrameContent/entriesMax`` entries.
    private var low: UInt128 = 0
    private var high: UInt128 = 0

    /// How the value is stored; only an irregular one takes any bytes.
    package enum Form: UInt8 { case none, bitmap, allButLast, all }

    /// Creates a value in which each entry is an append of its own.
    package init() {}

    /// Creates a value in which the append continues after each of the first `count` entries.
    package init(first count: Int) {
        low = ~(UInt128.max << count)
        high = ~(UInt128.max << max(0, count - 128))
    }

    /// Creates a value from one flag for each entry.
    ///
    /// It takes an array, because a generic initialiser would not be specialised for callers in other modules.
    package init(_ flags: [Bool]) {
        for (index, flag) in flags.enumerated() where flag { self[index] = true }
    }

    package var isEmpty: Bool { low | high == 0 }

    package subscript(index: Int) -> Bool {
        get { (index < 128 ? low >> index : high >> (index - 128)) & 1 != 0 }
        set {
            guard newValue != self[index] else { return }
            if index < 128 { low ^= 1 << index } else { high ^= 1 << (index - 128) }
        }
    }

    /// The value for the entries that are not skipped; where a skipped entry ends an append, the previous one does.
    package func skipping(_ skipped: [Bool]) -> Self {
        var (kept, count) = (Self(), 0)
        for (index, isSkipped) in skipped.enumerated() {
            if !isSkipped { count += 1 }
            if count > 0, !isSkipped || !self[index] { kept[count - 1] = self[index] }
        }
        return kept
    }

    /// The shortest form for `count` entries.
    package func form(_ count: Int) -> Form {
        isEmpty ? .none : self == Self(first: count - 1) ? .allButLast : self == Self(first: count) ? .all : .bitmap
    }

    /// The number of bytes that ``encoded(_:)`` returns.
    package func size(_ count: Int) -> Int { form(count) == .bitmap ? Bitmap.size(count) : 0 }

    /// The bytes that complete ``form(_:)``.
    package func encoded(_ count: Int) -> [UInt8] {
        form(count) == .bitmap ? Bitmap.pack((0..<count).map { self[$0] }) : []
    }

    /// Reads the value for `count` entries; the lowest two bits of `bits` are its form.
    package init(form bits: UInt8, count: Int, _ reader: inout ByteReader) throws(FormatError) {
        let stated = Form(rawValue: bits & 3) ?? .none
        switch stated {
        case .none: self.init()
        case .allButLast: self.init(first: count - 1)
        case .all: self.init(first: count)
        case .bitmap: self.init(try Bitmap.unpack(try reader.array(Bitmap.size(count), "boundaries"), count: count))
        }
        guard form(count) == stated else { throw FormatError("the boundaries are not in their shortest form") }
    }
}
