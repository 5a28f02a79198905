import HoldfastCore
import HoldfastTextFormats

/// The cells of one row, as UTF-8 in one buffer, because a string for each cell would take most of a listing's time.
struct Cells {
    /// How a spreadsheet is to read a cell.
    enum Kind {
        case integer
        /// Text that must stay text, whatever it looks like.
        case text
        /// Text of our own that a spreadsheet may convert, such as a time.
        case convertible
    }

    struct Cell {
        var range: Range<Int>
        var kind: Kind
        /// The number of terminal columns, if the cells are escaped for one.
        var width: Int
    }

    private(set) var bytes: [UInt8] = []
    private(set) var all: [Cell] = []
    private let isPrintable: Bool
    /// The last time that was formatted, since neighbouring rows mostly have the same one.
    private var lastTime: (second: Int64, text: [UInt8])?

    /// `isPrintable`: Whether to escape the characters that would control a terminal.
    init(isPrintable: Bool) { self.isPrintable = isPrintable }

    subscript(index: Int) -> String { String(decoding: bytes[all[index].range], as: UTF8.self) }

    mutating func removeAll() {
        bytes.removeAll(keepingCapacity: true)
        all.removeAll(keepingCapacity: true)
    }

    /// Adds the cell that `write` appends to the buffer.
    mutating func add(_ kind: Kind, _ write: (inout [UInt8]) -> Void) {
        let start = bytes.count
        write(&bytes)
        var width = bytes.count - start
        if isPrintable, kind != .integer, !isPrintableASCII(bytes.span.extracting(start...)) {
            let text = printable(String(decoding: bytes[start...], as: UTF8.self))
            bytes.replaceSubrange(start..., with: text.utf8)
            width = columnCount(text)
        }
        all.append(Cell(range: start..<bytes.count, kind: kind, width: width))
    }

    mutating func add(_ text: String, as kind: Kind = .text) { add(kind) { $0 += text.utf8 } }

    mutating func add(_ number: UInt64) { add(.integer) { $0.append(decimal: number) } }

    mutating func add(_ time: Timestamp) {
        let second = time.milliseconds / 1000
        if lastTime?.second != second || time.milliseconds < 0 { lastTime = (second, Array(time.text.utf8)) }
        add(.convertible) { [text = lastTime?.text ?? []] in $0 += text }
    }
}
