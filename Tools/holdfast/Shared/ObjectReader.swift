import HoldfastCore
import HoldfastPlatform
import HoldfastTextFormats

/// Reads the JSON objects of a file or of standard input incrementally, in chunks of up to 256 KiB.
struct ObjectReader {
    /// The maximum size of an object in bytes, which is large enough for every entry that the tool prints.
    ///
    /// JSON needs at most six characters for a byte of text (`\u0001`). Hexadecimal and base64 need fewer. The names
    /// and numbers in the same object take far less than 1 MiB.
    static let lengthMax =
        6 * (OutstandingWrite.valueSizeMax + OutstandingWrite.keySizeMax + OutstandingWrite.clockSizeMax) + 1 << 20
    private static let pieceBytes = 256 << 10

    private let name: String?
    private let file: File
    /// The size of the file; nil for an input without one, such as a pipe.
    let size: Int64?
    private(set) var bytesRead: Int64 = 0
    private var splitter: ObjectSplitter
    /// Whether the file has been read to its end.
    private(set) var isAtEnd = false
    private var wide: UTF16Decoder?
    /// The raw bytes read from an input that is not text; nil for a text input.
    private var undecoded: [UInt8]?

    /// Opens the file at `path`, or standard input where `path` is nil or `-`.
    init(_ path: String?, lengthMax: Int = lengthMax, areCommands: Bool = false) throws(Failure) {
        name = path
        splitter = ObjectSplitter(lengthMax: lengthMax, areCommands: areCommands)
        do throws(SystemError) {
            if let path, path != "-" {
                file = try File(path, 0)
                let size = try file.size()
                self.size = size > 0 ? size : nil
            } else {
                file = File(adopting: 0, path: "standard input")
                size = nil
            }
        } catch {
            throw Failure(reading: path, error)
        }
    }

    /// Whether the input is a pipe or a socket, so that it cannot be read a second time.
    var isStream: Bool { file.isStream }

    /// Waits until ``readPiece()`` would not block; returns false after the time limit.
    func isReadable(within milliseconds: CInt) -> Bool { file.isReadable(within: milliseconds) }

    /// The next object; nil at the end of the input.
    mutating func next() throws(Failure) -> InputObject? {
        while true {
            if let object = nextBuffered() { return object }
            guard !isAtEnd else { return nil }
            try readPiece()
        }
    }

    /// The next object in the input that is already buffered; nil if the buffer holds no complete object.
    mutating func nextBuffered() -> InputObject? { splitter.next() }

    /// The text so far of the object for which ``nextBuffered()`` needs more input.
    var incompleteText: ArraySlice<UInt8> { splitter.incompleteText }

    mutating func readPiece() throws(Failure) {
        let isFirst = bytesRead == 0
        let piece = try read()
        if isFirst { wide = UTF16Decoder(ifMarked: piece) }
        let text = wide?.utf8(piece) ?? piece
        // Archives and other binary files can contain lines of JSON, which --skip-malformed would otherwise find.
        guard !isFirst || !text.prefix(512).contains(0) else {
            (undecoded, wide) = (piece, nil)
            throw Failure(
                .damaged,
                code: "malformedLine",
                "The input '\(name ?? "-")' is not plain text. Nothing was read from it. Unpack it, or convert it to "
                    + "JSON in UTF-8."
            )
        }
        if !text.isEmpty { feed(text) }
        if piece.isEmpty { feed([]) }
    }

    private mutating func read() throws(Failure) -> [UInt8] {
        do throws(SystemError) {
            let piece = try file.read(atMost: Self.pieceBytes)
            bytesRead += Int64(piece.count)
            return piece
        } catch {
            throw Failure(reading: name, error)
        }
    }

    /// Returns and clears the raw bytes read from an input that is not text.
    mutating func takeUndecoded() -> [UInt8] {
        defer { undecoded?.removeAll() }
        return undecoded ?? []
    }

    /// Treats the input as ended without reading more, so that a buffered incomplete object is returned as it is.
    mutating func truncate() { feed([]) }

    private mutating func feed(_ piece: [UInt8]) {
        isAtEnd = piece.isEmpty
        if undecoded == nil { splitter.feed(piece) } else { undecoded = piece }
    }
}
